package join

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
	"dfs/internal/platform"
)

// A cluster without TLS has no logins, so its mount only tells this machine's users where the
// masters are. It uses a socket, because a file would outlive a killed mount, and lead them to
// whoever listens on that port next.

// announceSuffix ends the names of those sockets. Earlier releases ignore them.
const announceSuffix = ".masters"

// announce sends the masters to each user who connects to a new socket in dir, until stop is
// called.
func announce(ctx context.Context, dir string, masters []string) (stop func(), err error) {
	if err := MakePublicDir(dir); err != nil {
		return nil, err
	}
	for _, path := range announcementsIn(dir) {
		fdpass.RemoveStale("unix", path)
	}
	path := filepath.Join(dir, rand.Text()[:8]+announceSuffix)
	lis, err := (&net.ListenConfig{}).Listen(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o666); err != nil {
		return nil, errors.Join(err, lis.Close())
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := lis.Accept()
			if dfserr.IsShortage(err) && async.Sleep(ctx, time.Second) == nil {
				continue
			}
			if err != nil {
				return
			}
			// The line fits into the socket's buffer, so no user can make this wait.
			_, _ = io.WriteString(conn, strings.Join(masters, " "))
			_ = conn.Close()
		}
	})
	return func() {
		cancel()
		_ = lis.Close() // which removes the socket
		wg.Wait()
	}, nil
}

func announcementsIn(dir string) (paths []string) {
	if !platform.Linux { // as in socketsIn
		return nil
	}
	entries, _ := os.ReadDir(dir) // dir does not exist before the first mount
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), announceSuffix) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

// OnlyMounted returns the masters of the one cluster that this machine has mounted, or nil.
// Clusters without TLS count only if there is no other, so that a trial does not hide the real one.
func OnlyMounted(dir string) []string {
	clusters := Mounted(dir)
	if len(clusters) == 0 {
		clusters = announced(dir)
	}
	if len(clusters) != 1 {
		return nil
	}
	return clusters[0]
}

// announced is like Mounted for the clusters without TLS.
func announced(dir string) (clusters [][]string) {
	for _, path := range announcementsIn(dir) {
		masters := readAnnouncement(path)
		if len(masters) > 0 && !slices.ContainsFunc(clusters, func(known []string) bool { return overlap(known, masters) }) {
			clusters = append(clusters, masters)
		}
	}
	return clusters
}

// readAnnouncement returns nil if the mount has ended, or does not answer.
func readAnnouncement(path string) []string {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil
	}
	defer conn.Close()
	if conn.SetDeadline(time.Now().Add(socketTimeout)) != nil {
		return nil
	}
	text, err := io.ReadAll(io.LimitReader(conn, maxRequest))
	if err != nil {
		return nil
	}
	return strings.Fields(string(text))
}
