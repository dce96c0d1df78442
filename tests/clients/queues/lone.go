package main

import (
	"context"
	"time"
)

// Reports the time of each record from its send to a waiting worker, in milliseconds.
func lone(ctx context.Context, target system, limits pass, value func() []byte) error {
	one, err := target.worker(ctx, limits.prefetch)
	if err != nil {
		return err
	}
	defer one.close()
	var took []float64
	for range limits.records + 1 {
		sent := make(chan time.Time)
		go func() {
			time.Sleep(limits.duration)
			began := time.Now()
			check(target.produce(ctx, 1, value))
			sent <- began
		}()
		if err := one.receive(ctx); err != nil {
			return err
		}
		arrived := time.Now()
		took = append(took, arrived.Sub(<-sent).Seconds()*1000)
		if err := one.acknowledge(ctx); err != nil {
			return err
		}
	}
	// The first record has waited for the worker to join.
	report(took[1:])
	return one.flush(ctx)
}
