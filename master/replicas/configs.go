package replicas

// Coordinator grants the write leases of one term, and changes chunk configurations. It is safe for
// concurrent use.
type Coordinator struct {
	*Env
	repairs *repairs
	defects *Defects

	complaints      complaints
	verdicts        verdicts
	livenessChecks  livenessChecks
	pauses          pauses
	keptLogThrottle throttle // limits log messages that a reported replica is kept
}

// newCoordinator returns the Coordinator of a term.
func newCoordinator(e *Env, repairs *repairs, defects *Defects) *Coordinator {
	return &Coordinator{Env: e, repairs: repairs, defects: defects}
}
