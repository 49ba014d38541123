package vfs

// LimitCalls bounds the system calls that wait for the disk at a time, and with that their threads.
// Call it before any other method.
func (d *Disk) LimitCalls(n int) { d.calls = make(callLimit, n) }

// callLimit has an element for each running call. If it is nil, there is no limit.
type callLimit chan struct{}

func (l callLimit) enter() callLimit {
	if l != nil {
		l <- struct{}{}
	}
	return l
}

func (l callLimit) leave() {
	if l != nil {
		<-l
	}
}
