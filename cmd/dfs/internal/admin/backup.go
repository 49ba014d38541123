package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/fusefs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/vfs"
	"dfs/master/backup"
)

func runBackup(ctx context.Context, sh *shell.Shell, args []string) error {
	member, err := membership(ctx, sh)
	if err != nil {
		return err
	}
	from := backup.From(nil, member.Known(sh.At.Masters), member.Dial())
	defer from.Close()
	size := int64(0)
	counted := func(w io.Writer) error {
		w, done := watchBackup(sh, w, &size)
		defer done()
		return from.Take(ctx, w)
	}
	name := args[0]
	var h backup.Header
	if name == "-" {
		h, err = backupTo(sh.Env.Out, counted)
	} else {
		name = cli.LocalPath(name)
		h, err = backupFile(sh, member, name, counted)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return cli.WithPath(name, sh.Env.Unreachable(sh.At, err))
	}
	if err := from.Stored(ctx, h.Index); err != nil {
		sh.Env.Debugf("cannot report the backup to the master: %v", err)
	}
	switch {
	case name == "-":
	case sh.JSON:
		sh.PrintJSON(map[string]any{
			"file": name, "bytes": size, "cluster_id": h.Cluster.String(), "index": uint64(h.Index),
			"time": h.Time.Format(time.RFC3339), "encrypted": h.Encrypted,
		})
	default:
		what := cli.ByteDesc(size)
		if h.Encrypted {
			what += ", encrypted"
		}
		fmt.Fprintf(sh.Out, "%s: %s, cluster %s as of %s\n", name, what, h.Cluster, h.Time.In(sh.Env.Zone).Format(time.DateTime))
	}
	return nil
}

// membership returns the certificate that the shell's client would use, for a call that bypasses
// that client. It is nil for a cluster without TLS.
func membership(ctx context.Context, sh *shell.Shell) (*join.Membership, error) {
	return join.For(ctx, nil, cmp.Or(sh.At.LoginDir, sh.Env.LoginDir()), cmp.Or(sh.At.RunDir, sh.Env.RunDir), sh.At.Masters)
}

// backupFile writes a backup to a local file.
func backupFile(sh *shell.Shell, member *join.Membership, name string, write func(io.Writer) error) (backup.Header, error) {
	if real, err := filepath.EvalSymlinks(name); err == nil {
		name = real // write to the link's target, and keep the link
	}
	info, err := os.Stat(name)
	switch {
	case err == nil && info.IsDir():
		return backup.Header{}, dfserr.ErrIsDir
	case err == nil && !info.Mode().IsRegular(): // a pipe or a device
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err != nil {
			return backup.Header{}, err
		}
		h, err := backupTo(f, write)
		return h, errors.Join(err, f.Close())
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return backup.Header{}, err
	}
	dir, base := filepath.Split(name)
	if dir = filepath.Clean(dir); base == "" {
		return backup.Header{}, dfserr.ErrIsDir
	}
	at, err := os.Stat(dir)
	if err != nil {
		return backup.Header{}, err
	}
	if onOwnMount(dir, at, member, sh.At.Masters[0]) {
		return backup.Header{}, cli.Failuref(name, "is inside the cluster that it backs up, so it would be unreadable when you need it; choose a location outside the cluster")
	}
	disk, err := vfs.OS(dir)
	if err != nil {
		return backup.Header{}, err
	}
	h, err := backup.Put(disk, base, sh.Opts.On("f"), write)
	return h, errors.Join(err, disk.Close())
}

// onOwnMount reports whether a directory lies on a mount of the cluster that has this master. The
// member is nil for a cluster without TLS, which only the address can identify.
func onOwnMount(dir string, info fs.FileInfo, member *join.Membership, master string) bool {
	if cluster, err := fusefs.ClusterOf(dir); err == nil && member != nil {
		return cluster == member.Holder.Identity().Cluster
	}
	if origin, err := fusefs.OriginOf(dir); err == nil {
		return cli.NamesMaster(origin, master)
	}
	return cli.MountOf(info.Sys().(*syscall.Stat_t).Dev, master)
}

// backupTo writes a backup to a stream. The stream cannot be read back, so backupTo verifies the
// bytes as they pass.
func backupTo(w io.Writer, write func(io.Writer) error) (backup.Header, error) {
	if f, ok := w.(*os.File); ok && cli.IsTerminal(f) {
		return backup.Header{}, errors.New("refusing to write a binary backup to a terminal; redirect the output to a file or a pipe")
	}
	var c backup.Checker
	if err := write(io.MultiWriter(w, &c)); err != nil {
		return backup.Header{}, err
	}
	return c.Close()
}

// watchBackup counts the bytes written to w, and shows the count on a terminal until the caller
// calls done.
func watchBackup(sh *shell.Shell, w io.Writer, size *int64) (counted io.Writer, done func()) {
	if !sh.Env.ErrIsTerminal {
		return &countingWriter{w: w, n: size}, func() {}
	}
	bars := mpb.New(mpb.WithOutput(sh.Env.Err), mpb.WithWidth(80))
	bar := bars.AddSpinner(0, mpb.BarRemoveOnComplete(),
		mpb.PrependDecorators(decor.Name(sh.As+" "), decor.CurrentKibiByte("% .1f")),
		mpb.AppendDecorators(decor.AverageSpeed(decor.SizeB1024(0), "% .1f")),
	)
	return &countingWriter{w: w, n: size, bar: bar}, func() {
		bar.SetTotal(-1, true)
		bars.Wait()
	}
}

// countingWriter counts the bytes written to w.
type countingWriter struct {
	w   io.Writer
	n   *int64
	bar *mpb.Bar // nil without a terminal
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	*c.n += int64(n)
	if c.bar != nil {
		c.bar.IncrInt64(int64(n))
	}
	return n, err
}
