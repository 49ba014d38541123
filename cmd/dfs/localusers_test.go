package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// These tests use clusters without TLS as a second user of the machine.

const (
	privateWords = "private words\n"
	chunkedWords = 100_000 // so many do not fit in an inode
)

// newSharedWorld returns a world that all users can enter. It has the command as ./dfs.
func newSharedWorld(t *testing.T) *world {
	w := newWorld(t)
	program := must(os.ReadFile(must(os.Executable())))
	if err := errors.Join(os.Chmod(filepath.Dir(w.dir), 0o755), os.Chmod(w.dir, 0o755), os.WriteFile(filepath.Join(w.dir, "dfs"), program, 0o755)); err != nil {
		t.Fatal(err)
	}
	w.program = filepath.Join(w.dir, "dfs")
	return w
}

// putPrivateFiles stores /inline and /chunked with mode 600, and makes /home for the second user.
func (w *world) putPrivateFiles() {
	for name, n := range map[string]int{"inline": 1, "chunked": chunkedWords} {
		source := w.file("source", strings.Repeat(privateWords, n))
		w.ok("put", source, "/"+name)
		w.ok("chmod", "600", "/"+name)
		if err := os.Remove(source); err != nil {
			w.t.Fatal(err)
		}
	}
	w.ok("mkdir", "/home")
	w.ok("chown", fmt.Sprint(ordinaryUID), "/home")
}

// secondUser runs a script as the second user, for whom dfs is the command.
func (w *world) secondUser(masters []string, script string) (output string, err error) {
	cmd := exec.CommandContext(w.t.Context(), "sh", "-ec", script)
	cmd.Dir, cmd.Env = w.dir, append(slices.Clone(w.env), "PATH="+w.dir+":/usr/bin:/bin", "XDG_CONFIG_HOME=/nonexistent", "USER=", "DFS_MASTERS="+strings.Join(masters, ","))
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: ordinaryUID, Gid: ordinaryUID}}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// secondUsersNetwork gives its sockets to the second user.
type secondUsersNetwork struct{ rpc.Network }

func (secondUsersNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return (&net.Dialer{Control: ofSecondUser}).DialContext(ctx, "tcp", addr)
}

// ofSecondUser gives a new socket to the second user.
func ofSecondUser(_, _ string, c syscall.RawConn) (err error) {
	_ = c.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), ordinaryUID, -1) })
	return err
}

func TestMiniDistrustsOtherUsers(t *testing.T) {
	suite.Need(t, suite.FUSE, "curl")
	w := newSharedWorld(t)
	mnt := w.mountPoint()
	m := w.startMini("--mount", mnt)
	defer m.interrupt(t)
	w.putPrivateFiles()
	w.ok("mkdir", "/closed")
	w.ok("snapshot", "create", "/closed", "hidden-name")
	w.ok("chmod", "700", "/closed")
	masters, web := m.banner.Masters, m.banner.Gateway

	t.Run("private files", func(t *testing.T) {
		for _, script := range []string{
			"dfs cat /$f",
			"HADOOP_USER_NAME=root dfs cat /$f",
			"curl -sL " + web + "/download/$f",
			"curl -sL '" + web + "/webhdfs/v1/'$f'?op=OPEN&user.name=root'",
			"curl -sL '" + web + "/webhdfs/v1/'$f'?op=OPEN&doas=root'",
			"curl -sL " + m.banner.S3.Endpoint + "/$f",
			"cat mnt/$f",
			"grep -rhao -m1 'private words' dfs-data | head -1",
		} {
			for _, name := range []string{"inline", "chunked"} {
				if out, _ := w.secondUser(masters, "f="+name+"; "+script); strings.Contains(out, privateWords) {
					t.Errorf("/%s is readable by: %s", name, script)
				}
			}
		}
		root := must(client.Dial(t.Context(), client.Config{Masters: masters, Network: secondUsersNetwork{}, Caller: &client.Caller{}}))
		defer root.Close()
		for _, name := range []string{"/inline", "/chunked"} {
			if _, err := root.ReadFile(t.Context(), name); !errors.Is(err, fs.ErrPermission) {
				t.Errorf("the SDK, as root, reads %s: %v", name, err)
			}
		}
	})
	t.Run("administration", func(t *testing.T) {
		for _, script := range []string{
			"dfs quota set --names 5 /home",
			"dfs snapshot create /home s",
			"dfs key new --uids 1000-2000",
			"curl -sf -X PUT '" + web + "/webhdfs/v1/home?op=SETQUOTA&namespacequota=5&user.name=root'",
			"curl -sf '" + web + "/webhdfs/v1/closed?op=GETSNAPSHOTLIST' | grep hidden-name",
		} {
			if out, err := w.secondUser(masters, script); err == nil || strings.Contains(out, "--help") {
				t.Errorf("%s: %v\n%s", script, err, out)
			}
		}
	})
	t.Run("calls", func(t *testing.T) { checkCallsOfSecondUser(t, masters[0]) })
	t.Run("own files", func(t *testing.T) {
		out, err := w.secondUser(masters, `
			seq 300000 | dfs put - /home/f; dfs chmod 600 /home/f; dfs cat /home/f | tail -1
			curl -sfL `+web+`/download/home/f | tail -1
			curl -sfL '`+web+`/webhdfs/v1/home/f?op=OPEN' | tail -1
			dfs cp /home/f /home/g; dfs stat %u /home/g
			dfs key new >/dev/null; dfs key list | grep -c ^DFS`)
		if want := fmt.Sprintf("300000\n300000\n300000\n%d\n", ordinaryUID); err != nil || !strings.HasPrefix(out, want) || !strings.HasSuffix(out, "\n1\n") {
			t.Errorf("%v\n%s", err, out)
		}
	})
	t.Run("root's key", func(t *testing.T) {
		key := m.banner.S3.KeyID + ":" + m.banner.S3.Secret
		if out, err := w.secondUser(masters, "curl -sfL -u "+key+" '"+web+"/webhdfs/v1/inline?op=OPEN'"); out != privateWords {
			t.Errorf("%v\n%s", err, out)
		}
	})
	t.Run("mount flags", func(t *testing.T) {
		var st unix.Statfs_t
		if err := unix.Statfs(mnt, &st); err != nil || st.Flags&unix.ST_NOSUID == 0 || st.Flags&unix.ST_NODEV == 0 {
			t.Errorf("flags %#x, %v", st.Flags, err)
		}
	})
}

// After a crash of a user's cluster, the next user's on that port got the first one's files.
func TestCurrentClusterIsNotAnotherUsers(t *testing.T) {
	suite.Need(t, suite.Root)
	w := newSharedWorld(t)
	lc := net.ListenConfig{Control: ofSecondUser}
	taken := must(lc.Listen(t.Context(), "tcp", "127.0.0.1:0"))
	defer taken.Close()
	if err := os.MkdirAll(filepath.Join(w.dir, "config", "dfs"), 0o700); err != nil {
		t.Fatal(err)
	}
	w.file("config/dfs/current", taken.Addr().String()+"\n")
	if code, _, errOut := w.dfs("ls", "/"); code == 0 || !strings.Contains(errOut, "another user runs this cluster") {
		t.Errorf("exit %d\n%s", code, errOut)
	}
}

// checkCallsOfSecondUser makes calls with numbers that only root has been told.
func checkCallsOfSecondUser(t *testing.T, master string) {
	ctx := t.Context()
	own, second := rpc.NewPool(rpc.TCP(), rpc.PoolOptions{}), rpc.NewPool(secondUsersNetwork{}, rpc.PoolOptions{})
	defer own.Close()
	defer second.Close()
	asRoot, asSecond := dfsv1.NewMasterClient(must(own.Get(master))), dfsv1.NewMasterClient(must(second.Get(master)))
	file := must(asRoot.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{}, Ref: &dfsv1.Ref{Path: []byte("/chunked")}}))
	locate := &dfsv1.GetChunksRequest{Caller: &dfsv1.Caller{}, Inode: file.GetAttr().GetInode(), Count: 1}
	chunk := must(asRoot.GetChunks(ctx, locate)).GetChunks()[0]
	session := must(asRoot.OpenSession(ctx, &dfsv1.OpenSessionRequest{Nonce: 1})).GetSession()
	refused := func(what string, err, want error) {
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
	}

	_, err := asSecond.GetChunks(ctx, locate)
	refused("locating chunks", err, dfserr.ErrStaleInode)
	_, err = asSecond.CloseSession(ctx, &dfsv1.CloseSessionRequest{Session: session})
	refused("closing root's session", err, dfserr.ErrUnknownSession)
	_, err = dfsv1.NewClusterClient(must(second.Get(master))).Ping(ctx, &dfsv1.PingRequest{})
	refused("a chunkserver's call to the master", err, dfserr.ErrNoAccess)

	server := dfsv1.NewChunkClient(must(second.Get(chunk.GetReplicas()[0].GetAddr())))
	_, err = must(server.Read(ctx, &dfsv1.ReadRequest{Chunk: chunk.GetChunk(), Length: 100})).Recv()
	refused("reading a replica", err, dfserr.ErrNoPermit)
	_, err = server.DeleteReplicas(ctx, &dfsv1.DeleteReplicasRequest{})
	refused("a master's call to a chunkserver", err, dfserr.ErrNoAccess)
	write := must(server.Write(ctx))
	_ = write.Send(&dfsv1.WriteFrame{Header: &dfsv1.WriteHeader{ // Recv returns any error.
		Chunk: chunk.GetChunk(), Version: chunk.GetVersion(), Kind: dfsv1.MutationKind_ZERO, Length: 1, Writer: 1, Request: 1,
	}})
	ack, err := write.Recv()
	if ack.GetErrorReason() != "" {
		err = dfserr.FromReason(ack.GetErrorReason(), ack.GetErrorText())
	}
	refused("writing a replica", err, dfserr.ErrNoPermit)
}

// The second user's own mount needs permits, which must outlast a leader.
func TestLocalClusterDistrustsOtherUsers(t *testing.T) {
	suite.Later(t)
	suite.Need(t, suite.FUSE, suite.Namespaces, "fusermount3", "unshare", "setpriv")
	w := newSharedWorld(t)
	dir := filepath.Join(w.dir, "cluster")
	t.Cleanup(func() { w.dfs("local", "down", "--dir", dir) })
	w.ok("local", "up", "--dir", dir, "--masters", "3", "--chunkservers", "3")
	w.putPrivateFiles()
	nodes := w.cluster(dir)
	masters := []string{nodes["master1"].Address, nodes["master2"].Address, nodes["master3"].Address}

	if out, _ := w.secondUser(masters, "grep -rla 'private words' cluster; find cluster -name '*.log' -readable"); slices.ContainsFunc(
		strings.Split(strings.TrimSpace(out), "\n"), func(line string) bool { return !strings.Contains(line, "Permission denied") },
	) {
		t.Errorf("readable files:\n%s", out)
	}

	const user = auth.Nobody // fusermount3 needs an account
	w.ok("chown", fmt.Sprint(user), "/home")
	mnt := w.mountPoint()
	if err := os.Chown(mnt, user, user); err != nil {
		t.Fatal(err)
	}
	cmd := commandOf(append(inMountNamespace(mnt, "mknod -m 666 fuse c 10 229; mount --bind fuse /dev/fuse"), "sh", "-ec", `
		user() { setpriv --reuid=$1 --regid=$1 --clear-groups env XDG_CONFIG_HOME=/nonexistent sh -ec "$2"; }
		user $1 "./dfs mount -d $2 mnt"
		trap 'umount mnt' EXIT
		user $1 'mkdir mnt/home/d; seq 300000 >mnt/home/d/f; echo small >mnt/home/d/g; sync mnt/home/d/g; cat mnt/chunked 2>&1 | head -1'
		./dfs admin masters lead $3 >/dev/null 2>&1
		user $1 './dfs mount --restart mnt >/dev/null; cd mnt/home/d; echo end >>f; mv g h; tail -2 f; cat h'`,
		"sh", fmt.Sprint(user), strings.Join(masters, ","), masters[1]), append(slices.Clone(w.env), "LC_ALL=C"))
	cmd.Dir = w.dir
	if out, err := cmd.CombinedOutput(); err != nil || !bytes.HasSuffix(out, []byte("Permission denied\n300000\nend\nsmall\n")) {
		t.Errorf("the second user's mount: %v\n%s", err, out)
	}
}
