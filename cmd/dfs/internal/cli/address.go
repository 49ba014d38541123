package cli

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"dfs/internal/dfserr"
)

// Scheme begins a fully qualified path.
const Scheme = "dfs://"

// hdfsScheme means the same as Scheme, so that scripts for HDFS keep their paths.
const hdfsScheme = "hdfs://"

func isHDFS(arg string) bool {
	return len(arg) >= len(hdfsScheme) && strings.EqualFold(arg[:len(hdfsScheme)], hdfsScheme)
}

// SplitURI splits a dfs:// or hdfs:// path into its authority (which may be empty) and its path.
func SplitURI(arg string) (authority, rest string, ok bool) {
	rest, ok = strings.CutPrefix(arg, Scheme)
	if isHDFS(arg) {
		rest, ok = arg[len(hdfsScheme):], true
	}
	if !ok {
		return "", arg, false
	}
	i := strings.IndexByte(rest, '/')
	if i < 0 {
		return rest, "/", true
	}
	return rest[:i], rest[i:], true
}

// ShortAddress omits the default port, and with it the brackets of an IPv6 address, which a shell
// would take for a pattern.
func ShortAddress(address string) string {
	if host, port, err := net.SplitHostPort(address); err == nil && port == DefaultMasterPort {
		return host
	}
	return address
}

// ShortURI returns the full address of a path on a master's cluster, without the default port.
func ShortURI(master, path string) string {
	return Scheme + strings.TrimSuffix(master, ":"+DefaultMasterPort) + path
}

// HostOf returns the host of an address that ParseMasters has returned.
func HostOf(address string) string {
	host, _, _ := net.SplitHostPort(address) // ParseMasters has validated it
	return host
}

// NoMaster shortens the error for a refused connection during a join or login. It returns other
// errors unchanged.
func NoMaster(masters []string, err error) error {
	if !dfserr.IsRefused(err) {
		return err
	}
	return fmt.Errorf("no cluster is running at %s: connection refused%s", strings.Join(masters, ","), isMasterRunning)
}

// IsLocalAddr reports whether an advertised host:port belongs to this machine. It returns true when
// it cannot tell, as for a host name.
func IsLocalAddr(advertise string) bool {
	host, _, err := net.SplitHostPort(advertise)
	ip := net.ParseIP(host)
	if err != nil || ip == nil {
		return true
	}
	addresses, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(addresses, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && (n.IP.Equal(ip) || n.IP.IsLoopback() && n.Contains(ip))
	})
}

// OwnHosts returns the IP addresses at which other machines may reach this one.
func OwnHosts() ([]string, error) {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("listing this machine's addresses: %w", err)
	}
	var found []string
	for _, a := range addresses {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			found = append(found, n.IP.String())
		}
	}
	return found, nil
}
