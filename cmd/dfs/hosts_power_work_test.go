package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
)

// This file takes the programs of a powerTrial through their steps.

// A stepEnd says that a program has completed a step and waits for the next, or that it has ended.
type stepEnd struct {
	program *powerProgram
	next    io.WriteCloser // takes the number of the next step; nil if the program has ended
}

// work runs a program's steps until one fails, its input is closed or ctx ends.
func (p *powerProgram) work(ctx context.Context, ends chan<- stepEnd) (messages string, err error) {
	cmd, stderr := p.command(ctx, "work")
	next, err := cmd.StdinPipe()
	if err != nil {
		return "", err
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return "", err
	}
	fmt.Fprintln(next, p.done+1)
	for lines := bufio.NewScanner(out); lines.Scan(); {
		ends <- stepEnd{program: p, next: next}
	}
	err = cmd.Wait()
	return stderr.String(), err
}

// powerWork is the work of all programs around one power failure.
type powerWork struct {
	*powerTrial
	ends  chan stepEnd
	kill  func() // returns when all programs have ended
	steps int    // of all programs, before the failure
}

func (r *powerTrial) startWork() *powerWork {
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(r.t.Context())
	w := &powerWork{powerTrial: r, ends: make(chan stepEnd, 2*len(r.programs))} // for the last step and the end of each
	w.kill = func() {
		cancel()
		wg.Wait()
	}
	r.t.Cleanup(w.kill)
	for _, p := range r.programs {
		wg.Go(func() {
			p.messages, p.err = p.work(ctx, w.ends)
			w.ends <- stepEnd{program: p}
		})
	}
	return w
}

// awaitStep waits until any program has completed a step.
func (w *powerWork) awaitStep() stepEnd {
	end := <-w.ends
	p := end.program
	if end.next == nil {
		w.t.Fatalf("%s has stopped working: %v\n%s", p.name, p.err, p.messages)
	}
	w.steps++
	p.done++
	return end
}

// proceed gives the program its next step.
func (e stepEnd) proceed() { fmt.Fprintln(e.next, e.program.done+1) }

// maxSurvivorLead is how many times the slowest program's steps another survivor does before it
// waits. The fast ones would otherwise slow the large databases down for minutes.
const maxSurvivorLead = 4

// warmUp lets each program do at least minSteps steps, and leaves all at work.
func (w *powerWork) warmUp(minSteps int) {
	var waiting []stepEnd
	for slices.ContainsFunc(w.programs, func(p *powerProgram) bool { return p.done < p.flushed+minSteps }) {
		end := w.awaitStep()
		if p := end.program; p.survives && p.done >= p.flushed+maxSurvivorLead*minSteps {
			waiting = append(waiting, end)
		} else {
			end.proceed()
		}
	}
	for _, end := range waiting {
		end.proceed()
	}
}

// workUntilFailure syncs the file system, and lets the slowest program do from one to maxSteps
// steps. It cuts the power a random number of steps later, while all are at work. The caller ends
// the programs.
func (r *powerTrial) workUntilFailure(maxSteps int) *powerWork {
	r.watchdog.Reset(powerHangTimeout)
	r.flush()
	minSteps, pids := 1+r.rand.IntN(maxSteps), r.processes()
	w := r.startWork()
	w.warmUp(minSteps)
	for _, d := range r.disks {
		if r.rand.IntN(4) == 0 { // A kernel may write back at any time, so the replicas differ.
			d.sync()
		}
		for range 1 + r.rand.IntN(60/len(r.disks)) {
			w.awaitStep().proceed()
		}
	}
	r.cutPower(pids)
	return w
}

// finish lets each program go on until it has done this many steps more, or stops with an error.
// Its end kills its daemons. finish returns the steps that each has done, and does not record them.
func (w *powerWork) finish(steps int) map[*powerProgram]int {
	done := map[*powerProgram]int{}
	for running := len(w.programs); running > 0; {
		end := <-w.ends
		p := end.program
		if end.next == nil {
			running--
		} else if done[p]++; done[p] < steps {
			fmt.Fprintln(end.next, p.done+done[p]+1)
		} else {
			_ = end.next.Close() // the program may have ended meanwhile
		}
	}
	return done
}
