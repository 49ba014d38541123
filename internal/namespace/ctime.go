package namespace

import "cmp"

// Every change of an inode sets its ctime, but routine work such as a backup by hard links does not
// show that a file is in use.

// IdleSince returns the file's ctime, without regard to links, unlinks and changes of times.
func (n *Inode) IdleSince() int64 { return cmp.Or(n.ActiveAt, n.Ctime) }

// changed records a change of the inode's attributes or names.
func (n *Inode) changed(env Env) {
	n.Ctime, n.ActiveAt, n.Version = env.Now, 0, env.Index
}

// changedStayingIdle is changed for a link, an unlink or a change of times. A file whose writer has
// not closed it may have writes since its ctime, so that one becomes active.
func (n *Inode) changedStayingIdle(env Env) {
	since := n.IdleSince()
	n.changed(env)
	if env.Touches && n.IsRegular() && !n.Unclosed {
		n.ActiveAt = since
	}
}
