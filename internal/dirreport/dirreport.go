// Package dirreport converts what servers report about their directories to and from its messages.
package dirreport

import (
	"strings"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxText bounds each text of a report, in bytes.
const maxText = 1024

// Text makes a path or an error fit for a message, whose strings must be valid UTF-8.
func Text(s string) string { return strings.ToValidUTF8(s[:min(len(s), maxText)], "\uFFFD") }

// VolumeMessage returns the message for a volume.
func VolumeMessage(v dfs.Volume) *dfsv1.Volume {
	return &dfsv1.Volume{Device: Text(v.Device), Encryption: string(v.Encryption)}
}

// Volume is the inverse of VolumeMessage.
func Volume(m *dfsv1.Volume) dfs.Volume {
	return dfs.Volume{Device: m.GetDevice(), Encryption: dfs.Encryption(m.GetEncryption())}
}

// Messages returns the messages for a server's directories.
func Messages(dirs []dfs.Directory) (messages []*dfsv1.ServerDirectory) {
	for _, d := range dirs {
		messages = append(messages, &dfsv1.ServerDirectory{
			Use: string(d.Use), Path: Text(d.Path), Volume: VolumeMessage(d.Volume), CapacityBytes: d.Capacity, FreeBytes: d.Free,
		})
	}
	return messages
}

// Directories is the inverse of Messages.
func Directories(messages []*dfsv1.ServerDirectory) (dirs []dfs.Directory) {
	for _, m := range messages {
		dirs = append(dirs, dfs.Directory{
			Use: dfs.DirectoryUse(m.GetUse()), Path: m.GetPath(), Volume: Volume(m.GetVolume()), Capacity: m.GetCapacityBytes(), Free: m.GetFreeBytes(),
		})
	}
	return dirs
}
