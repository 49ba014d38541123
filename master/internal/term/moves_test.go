package term

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"dfs/internal/bubble"
)

func TestMoveGate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var g moveGate
		ctx := t.Context()
		if err := g.enter(ctx); err != nil {
			t.Fatal(err)
		}
		impatient, giveUp := context.WithCancel(ctx)
		giveUp()
		if _, err := g.shut(impatient); !errors.Is(err, context.Canceled) {
			t.Fatalf("the gate is shut during a move: %v", err)
		}
		shut, entered := make(chan bool, 1), make(chan error, 1)
		go func() {
			unknown, _ := g.shut(ctx)
			shut <- unknown
		}()
		synctest.Wait()
		go func() { entered <- g.enter(ctx) }()
		if synctest.Wait(); len(shut)+len(entered) > 0 {
			t.Fatal("the holder has not waited for the running move, or the next move not for the holder")
		}
		g.leave(false)
		if !<-shut {
			t.Error("the holder does not learn that a move may still be applied")
		}
		if synctest.Wait(); len(entered) > 0 {
			t.Fatal("a move has passed the shut gate")
		}
		g.open(true)
		if err := <-entered; err != nil {
			t.Fatal(err)
		}
		g.leave(true)
		if unknown, err := g.shut(ctx); unknown || err != nil {
			t.Errorf("after all moves were applied: %v, %v", unknown, err)
		}
	})
}
