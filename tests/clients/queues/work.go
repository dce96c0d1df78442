package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// A pass is one set of workers on the backlog. It ends at either limit.
type pass struct {
	workers  int
	prefetch int
	records  int64
	duration time.Duration
}

// Runs a pass. The clock starts when every worker holds a record, and stops at the last
// confirmation. Both moments are reported, so that the caller can read the brokers' CPU time.
func work(ctx context.Context, target system, limits pass) error {
	before, err := target.backlog(ctx)
	if err != nil {
		return err
	}
	workers := make([]worker, limits.workers)
	for index := range workers {
		if workers[index], err = target.worker(ctx, limits.prefetch); err != nil {
			return err
		}
	}
	each(workers, func(one worker) { check(one.receive(ctx)) })

	report("started")
	began := time.Now()
	running, stop := context.WithTimeout(ctx, limits.duration)
	defer stop()
	var finished atomic.Int64
	each(workers, func(one worker) {
		for {
			check(one.acknowledge(ctx))
			if finished.Add(1) >= limits.records {
				stop()
			}
			if running.Err() != nil {
				break
			}
			if err := one.receive(running); err != nil {
				if running.Err() == nil {
					check(err)
				}
				break
			}
		}
		check(one.flush(ctx))
	})
	report(map[string]any{"records": finished.Load(), "seconds": time.Since(began).Seconds()})

	each(workers, worker.close)
	if !target.removes() {
		return nil
	}
	// AMQP confirms no acknowledgement, so this proves that they took effect.
	return retry(func() error {
		left, err := target.backlog(ctx)
		if err == nil && left != before-finished.Load() {
			return fmt.Errorf("%d of %d records were acknowledged, but %d are left",
				finished.Load(), before, left)
		}
		return err
	})
}

// Runs a step for all workers at once, and waits for them.
func each(workers []worker, step func(worker)) {
	var group sync.WaitGroup
	for _, one := range workers {
		group.Go(func() { step(one) })
	}
	group.Wait()
}
