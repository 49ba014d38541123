package mountguard

import (
	"encoding/json"
	"errors"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
	"dfs/internal/platform"
)

// kind says what a message means. The comments name the fields and descriptors that it carries.
type kind string

// From the guard to a worker.
const (
	kindHello  kind = "hello"  // Role, Settings, Guard, Paired; the socket for jobs, and except for First the state file
	kindStart  kind = "start"  // the connection; the previous worker has exited
	kindPause  kind = "pause"  // Pause; asks for kindPaused or kindFailed
	kindResume kind = "resume" // calls a pause off
	kindStop   kind = "stop"   // asks the worker to unmount and exit
)

// From a worker to the guard.
const (
	kindMounted  kind = "mounted"  // the connection and the state file, from the First worker
	kindPrepared kind = "prepared" // a Standby could take over
	kindServing  kind = "serving"  // Worker, and in Text a notice for the user
	kindPaused   kind = "paused"   // Pause; a kill would now lose nothing
	kindEnding   kind = "ending"   // the mount is ending, and must not be recovered
	kindFailed   kind = "failed"   // Text: why the Pause has failed, or without one why the worker is about to exit
)

// On a control socket. Both requests carry Guard. The guard answers kindRestart with kindServing or
// kindFailed. After kindOffer, the old guard plays the part of a worker and then that of a guard:
// it gets kindPause, answers kindStart or kindFailed, and waits for kindServing.
const (
	kindRestart  kind = "restart"
	kindTakeOver kind = "take-over"
	kindOffer    kind = "offer" // Settings; the state file
)

// Between a spare and its guard. The guard answers kindSpare with kindFailed, or with a kindOffer
// that also has the connection. If the link then ends without kindEnding, the guard has died.
const (
	kindSpare   kind = "spare"   // Guard
	kindLeaving kind = "leaving" // asks the spare for a takeover
)

// message is one packet on a link, as JSON.
type message struct {
	Kind     kind            `json:"kind"`
	Text     string          `json:"text,omitempty"`
	Role     Role            `json:"role,omitempty"`
	Settings json.RawMessage `json:"settings,omitempty"`
	Guard    Address         `json:"guard,omitzero"`
	Worker   Serving         `json:"worker,omitzero"`
	Paired   bool            `json:"paired,omitempty"` // the guard may have a spare
	// Pause numbers a worker's pauses from 1, because the answer to one that was called off may
	// arrive during the next.
	Pause int `json:"pause,omitempty"`

	// Descriptors stay numbers, because an os.File would add the connection to Go's poller, and the
	// guard would then wake up for every request.
	fds []int
}

const (
	maxMessage     = 128 * dfs.KiB
	maxText        = 8 * dfs.KiB
	maxDescriptors = 4
)

// failure returns the message that reports err.
func failure(err error) message {
	text := err.Error()
	return message{Kind: kindFailed, Text: text[:min(len(text), maxText)]}
}

// discard closes the descriptors of a message that the receiver has no use for.
func (m *message) discard() {
	for _, fd := range m.fds {
		unix.Close(fd)
	}
	m.fds = nil
}

// link is a SOCK_SEQPACKET connection to another process.
type link struct {
	conn     *net.UnixConn
	received chan message // closed when the other side has gone
	closed   chan struct{}
}

func newLink(conn *net.UnixConn) *link {
	l := &link{conn: conn, received: make(chan message), closed: make(chan struct{})}
	go l.receive()
	return l
}

// linkOn returns the link on a socket, and closes the file.
func linkOn(socket *os.File) (*link, error) {
	defer socket.Close()
	conn, err := net.FileConn(socket)
	if err != nil {
		return nil, err
	}
	unixConn, ok := conn.(*net.UnixConn)
	if !ok {
		return nil, errors.Join(errors.New("not a Unix socket"), conn.Close())
	}
	return newLink(unixConn), nil
}

// send sends a message with copies of its descriptors. It returns no error, because the only one
// that matters means that the other side has gone, which the channel received shows.
func (l *link) send(m message) {
	packet, err := json.Marshal(m)
	var rights []byte
	if len(m.fds) > 0 {
		rights = unix.UnixRights(m.fds...)
	}
	if err == nil {
		_, _, err = l.conn.WriteMsgUnix(packet, rights, nil)
	}
	if err != nil {
		_ = l.conn.CloseWrite() // The other side must not wait for the message.
	}
}

func (l *link) receive() {
	defer close(l.received)
	packet, control := make([]byte, maxMessage), make([]byte, unix.CmsgSpace(4*maxDescriptors))
	for {
		n, controlLen, _, _, err := l.conn.ReadMsgUnix(packet, control)
		if err != nil { // If the other side has left messages unread, one error comes before its own.
			n, controlLen, _, _, err = l.conn.ReadMsgUnix(packet, control)
		}
		if err != nil {
			return
		}
		m := message{fds: platform.Descriptors(control[:controlLen])}
		if json.Unmarshal(packet[:n], &m) != nil {
			m.discard()
			return
		}
		select {
		case l.received <- m:
		case <-l.closed:
			m.discard()
			return
		}
	}
}

// close closes the connection. Only the link's owner calls it, once.
func (l *link) close() {
	close(l.closed)
	l.conn.Close()
}
