package main

import "context"

// shared is one run from which several rows take their values.
type shared[T any] struct {
	run  func(context.Context, *env) (*T, error)
	done *T
}

// metric returns a row's run function. The first row that needs the shared run executes it.
func (s *shared[T]) metric(of func(*T) float64) func(context.Context, *env) (float64, error) {
	return func(ctx context.Context, e *env) (float64, error) {
		if s.done == nil {
			done, err := s.run(ctx, e)
			if err != nil {
				return 0, err
			}
			s.done = done
		}
		return of(s.done), nil
	}
}
