package volume

import (
	"os"
	"path/filepath"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
	"dfs/internal/suite/loopdisk"
)

func ioctl(t *testing.T, dir string, request uintptr, arg unsafe.Pointer) {
	t.Helper()
	f, err := os.Open(dir)
	must(t, err)
	defer f.Close()
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(arg)); errno != 0 {
		t.Fatal(errno)
	}
}

func TestFscrypt(t *testing.T) {
	suite.Need(t, "/sys/fs/ext4/features/encryption")
	disk := loopdisk.Fscrypt(t).Dir
	dir := filepath.Join(disk, "secret")
	must(t, os.Mkdir(dir, 0o700))
	var key struct {
		unix.FscryptAddKeyArg
		raw [64]byte
	}
	key.Key_spec.Type, key.Raw_size, key.raw[0] = unix.FSCRYPT_KEY_SPEC_TYPE_IDENTIFIER, 64, 1
	ioctl(t, disk, unix.FS_IOC_ADD_ENCRYPTION_KEY, unsafe.Pointer(&key))
	ioctl(t, dir, unix.FS_IOC_SET_ENCRYPTION_POLICY, unsafe.Pointer(&unix.FscryptPolicyV2{
		Version: unix.FSCRYPT_POLICY_V2, Contents_encryption_mode: unix.FSCRYPT_MODE_AES_256_XTS, Filenames_encryption_mode: unix.FSCRYPT_MODE_AES_256_CTS,
		Master_key_identifier: [16]byte(key.Key_spec.U[:16]),
	}))
	if got := Inspect(dir+"/new", nil).Encryption; got != "fscrypt" || Locked(dir) {
		t.Errorf("the directory is %s, and locked: %t", got, Locked(dir))
	}
	if got := Inspect(disk, nil).Encryption; got.Encrypted() {
		t.Errorf("its parent is %s", got)
	}
	ioctl(t, disk, unix.FS_IOC_REMOVE_ENCRYPTION_KEY, unsafe.Pointer(&unix.FscryptRemoveKeyArg{Key_spec: key.Key_spec}))
	if !Locked(dir) {
		t.Error("the directory is not locked without its key")
	}
}
