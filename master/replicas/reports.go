package replicas

import "runtime"

// Receiver handles the heartbeats and chunk reports of one term. It is safe for concurrent use.
type Receiver struct {
	*Env
	configs *Coordinator
	repairs *repairs
	defects *Defects
	garbage *Remover

	births      births
	diskIndexes diskIndexes
	reportSlots chan struct{} // holds a token for each chunk report that is being compared
}

// newReceiver returns the Receiver of a term.
func newReceiver(e *Env, configs *Coordinator, repairs *repairs, defects *Defects, rm *Remover) *Receiver {
	return &Receiver{
		Env: e, configs: configs, repairs: repairs, defects: defects, garbage: rm,
		births: births{wake: make(chan struct{}, 1)}, reportSlots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
	}
}

// Start starts the background loops.
func (rc *Receiver) Start() {
	rc.Go(rc.diskIndexLoop)
	rc.Go(rc.birthsLoop)
}
