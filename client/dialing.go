package client

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"dfs/internal/async"
	"dfs/internal/auth"
	"dfs/internal/join"
	"dfs/internal/platform"
	"dfs/internal/statefile"
)

// dialing is what the next process of a mount needs to reach the cluster as this one does
// (docs/format/mount-state.md).
type dialing struct {
	Cluster    uint64   `json:"cluster"`
	Configured []string `json:"configured"` // Config.Masters
	Learned    []string `json:"learned"`
	LoginFile  string   `json:"login_file,omitempty"`
	Login      []byte   `json:"login,omitempty"` // the key and the certificates, sealed by loginCipher
}

// dialingTables returns the tables of two copies. One is intact if the writer dies at any moment.
func dialingTables(state *StateFile) []*statefile.Table {
	return []*statefile.Table{state.Table(statefile.Dialing), state.Table(statefile.DialingCopy)}
}

// loadDialing returns the first intact copy, or the zero value. state may be nil.
func loadDialing(state *StateFile) (d dialing) {
	for _, t := range dialingTables(state) {
		if b := t.Bytes(); len(b) > 8 && binary.LittleEndian.Uint64(b) == xxh3.Hash(b[8:]) && json.Unmarshal(b[8:], &d) == nil {
			return d
		}
	}
	return dialing{}
}

// login returns the login to use in place of the one that Dial has found, and its file. They differ
// if a login under another name has overwritten the file, because sessions belong to a member.
func (d *dialing) login(found *join.Membership) (_ *join.Membership, file string) {
	if found == nil {
		return nil, ""
	}
	if found.Path() == "" || found.Path() != d.LoginFile {
		return found, found.Path()
	}
	kept, err := d.openLogin()
	if err != nil || memberName(kept) == memberName(found.Holder) {
		return found, found.Path()
	}
	// It has no path, so its renewals leave the other login alone.
	return &join.Membership{Masters: found.Masters, Deployment: found.Deployment, Through: found.Through, Holder: kept}, d.LoginFile
}

// loginCipher returns a cipher whose key is in the login's directory. The state file goes to every
// process that asks for a takeover, such as the root of a container, which must not gain the login.
func (d *dialing) loginCipher() (cipher.AEAD, error) {
	f, err := os.OpenFile(filepath.Join(filepath.Dir(d.LoginFile), ".mount-key"), os.O_RDWR|os.O_CREATE|os.O_APPEND|platform.NoFollow, 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	key := make([]byte, 32)
	if _, err := f.ReadAt(key, 0); err != nil {
		// If several mounts append a key at once, all use the first. The read reports any error.
		_, _ = rand.Read(key)
		_, _ = f.Write(key)
		if _, err := f.ReadAt(key, 0); err != nil {
			return nil, err
		}
	}
	block, _ := aes.NewCipher(key) // The length is valid.
	return cipher.NewGCMWithRandomNonce(block)
}

func (d *dialing) sealLogin(h *auth.Holder) ([]byte, error) {
	aead, err := d.loginCipher()
	if err != nil {
		return nil, err
	}
	text, err := h.Marshal()
	return aead.Seal(nil, nil, text, nil), err
}

func (d *dialing) openLogin() (*auth.Holder, error) {
	aead, err := d.loginCipher()
	if err != nil {
		return nil, err
	}
	text, err := aead.Open(nil, nil, d.Login, nil)
	if err != nil {
		return nil, err
	}
	return auth.ParseHolder(text)
}

// keepDialing records the dialing now, and within a second of each change until the client closes.
func (c *Client) keepDialing(state *StateFile) {
	d := dialing{Cluster: uint64(c.ClusterID()), Configured: c.cfg.Masters, LoginFile: c.loginFile}
	var held any
	record := func() {
		addrs := c.masters.Addrs()
		if c.loginFile != "" && held != c.member.Holder.Held() {
			held = c.member.Holder.Held()
			d.Login, _ = d.sealLogin(c.member.Holder) // Without it, a successor uses the file.
			// A client whose certificate is refused or due goes on with the one in the file.
			for _, origin := range state.Table(statefile.Origin).Records() {
				origin.Set(1, xxh3.HashString(c.Member()))
			}
		} else if slices.Equal(addrs, d.Learned) {
			return
		}
		d.Learned = addrs
		text, _ := json.Marshal(d) // These types cannot fail.
		for _, t := range dialingTables(state) {
			t.SetBytes(append(binary.LittleEndian.AppendUint64(nil, xxh3.Hash(text)), text...))
		}
	}
	record()
	c.tasks.Go(func() {
		for async.Sleep(c.tasks.Life, time.Second) == nil {
			record()
		}
	})
}
