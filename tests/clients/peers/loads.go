package main

import (
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	recordBytes = 1024
	pace        = time.Millisecond
	// A sender with a larger window may wait a moment to fill its batches.
	floodWindow = 100
)

func randomValue() []byte {
	value := make([]byte, recordBytes)
	rand.Read(value)
	return value
}

// Counts the records that are acknowledged in the time. Each acknowledgement sends the next record.
func saturate(target client, prefix string, senders, window int, duration time.Duration) result {
	var count atomic.Int64
	var isRunning atomic.Bool
	var connected sync.WaitGroup
	value, sends := randomValue(), make([]func([]byte), senders)
	for index := range sends {
		var err error
		sends[index], err = target.sender(fmt.Sprint(prefix, "-", index), window > floodWindow, func() {
			if isRunning.Load() {
				count.Add(1)
				sends[index](value)
			} else {
				connected.Done()
			}
		})
		check(err)
		connected.Add(1)
		sends[index](value)
	}
	connected.Wait()
	awaitStart()
	isRunning.Store(true)
	end := time.After(duration)
	for _, send := range sends {
		for range window {
			send(value)
		}
	}
	<-end
	return result{Records: count.Load()}
}

// Times each record from its send to its acknowledgement, and to its arrival at a consumer.
func paced(target client, name string, duration time.Duration) result {
	count, value := int(duration/pace), randomValue()
	acknowledged, delivered := make(chan time.Time, count+1), make(chan time.Time, count+1)
	send, err := target.sender(name, false, func() { acknowledged <- time.Now() })
	check(err)
	send(value)
	<-acknowledged
	check(target.consume(name, func() { delivered <- time.Now() }))
	<-delivered
	awaitStart()

	began, sent := time.Now(), make([]time.Time, count)
	for number := range sent {
		sleepUntil(began.Add(time.Duration(number) * pace))
		sent[number] = time.Now()
		send(value)
	}
	since := func(times chan time.Time) (took []float64) {
		for _, start := range sent {
			took = append(took, (<-times).Sub(start).Seconds()*1000)
		}
		return took
	}
	return result{int64(count), since(acknowledged), since(delivered)}
}
