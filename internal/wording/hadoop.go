package wording

import (
	"fmt"
	"math/bits"
	"strconv"
)

// HadoopSize formats a size with a binary prefix, as Hadoop's TraditionalBinaryPrefix.long2String
// does.
func HadoopSize(n int64, decimals int, unit string) string {
	sign := ""
	u := uint64(n)
	if n < 0 {
		sign, u = "-", -u
	}
	if u < 1024 {
		if unit != "" {
			unit = " " + unit
		}
		return sign + strconv.FormatUint(u, 10) + unit
	}
	const letters = "KMGTPE"
	i := (bits.Len64(u) - 1) / 10
	if u&(1<<(10*i)-1) == 0 {
		return fmt.Sprintf("%s%d %c%s", sign, u>>(10*i), letters[i-1], unit)
	}
	pow := uint64(1)
	for range decimals {
		pow *= 10
	}
	// u * pow / 2^(10i), rounded half up, in 128 bits.
	hi, lo := bits.Mul64(u, pow)
	lo, carry := bits.Add64(lo, 1<<(10*i-1), 0)
	hi += carry
	scaled := hi<<(64-10*i) | lo>>(10*i)
	if scaled == 1024*pow && i < len(letters) { // rounds up to the next letter
		return fmt.Sprintf("%s1 %c%s", sign, letters[i], unit)
	}
	return fmt.Sprintf("%s%d.%0*d %c%s", sign, scaled/pow, decimals, scaled%pow, letters[i-1], unit)
}

// SpaceQuotaExceeded returns the sentence with which HDFS refuses to exceed a limit on space.
func SpaceQuotaExceeded(dir string, limit, used int64) string {
	return fmt.Sprintf("The DiskSpace quota of %s is exceeded: quota = %d B = %s but diskspace consumed = %d B = %s",
		dir, limit, HadoopSize(limit, 2, "B"), used, HadoopSize(used, 2, "B"))
}
