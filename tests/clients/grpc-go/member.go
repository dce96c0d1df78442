package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"time"

	v1 "tidelog/v1"
)

const (
	leaveTimeout    = 30 * time.Second
	maxFetchTimeout = 64 * time.Second
)

// Handler processes a record. The record is committed only after it has returned nil.
type Handler func(partition uint32, record *v1.Record) error

type member struct {
	*session
	leaders map[uint32]string
	// Each partition's timeout follows its last fetch, because the link may be narrow.
	lastFetch map[uint32]time.Duration
}

// Consume reads a topic as a member of a group, by the steps in the comment of Groups.Session. It
// commits and leaves once ctx ends, the handler fails, or a broker refuses the member for good.
func Consume(ctx context.Context, cluster *Cluster, group, topic string, handler Handler) error {
	leaders, err := cluster.leaders(ctx, topic)
	for attempts := 1; err != nil; attempts++ {
		if isFinal(err) || attempts == 15 {
			return err
		}
		time.Sleep(pause)
		leaders, err = cluster.leaders(ctx, topic)
	}
	own := &session{cluster: cluster, group: group, topic: topic, id: rand.Text(), endStream: func() {}}
	m := &member{own, leaders, map[uint32]time.Duration{}}

	// The session outlives ctx, because the last commit needs it.
	alive, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() {
		ended <- m.keep(alive)
		end()
		stop()
	}()

	err = m.work(ctx, handler)
	defer time.AfterFunc(leaveTimeout, end).Stop()
	uncommitted := m.commit(alive)
	for uncommitted != nil && !isFinal(uncommitted) && alive.Err() == nil {
		time.Sleep(pause)
		uncommitted = m.commit(alive)
	}
	m.leave()
	return errors.Join(err, <-ended, uncommitted)
}

func (m *member) work(ctx context.Context, handler Handler) error {
	for ctx.Err() == nil {
		seen := m.view()
		if len(seen.owned) == 0 || !m.mayProcess(seen) {
			time.Sleep(pause)
		}
		for partition := range seen.owned {
			if err := m.read(ctx, seen, partition, handler); err != nil {
				return err
			}
		}
		if err := m.unlessFinal(ctx, m.reconcile(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// unlessFinal logs an error that may pass and pauses. It returns any other.
func (m *member) unlessFinal(ctx context.Context, err error) error {
	if isFinal(err) {
		return err
	}
	if err != nil && ctx.Err() == nil {
		slog.Warn("a call failed; retrying", "topic", m.topic, "error", err)
		time.Sleep(pause)
	}
	return nil
}

// read processes one fetch of a partition, and checks the lease before each record.
func (m *member) read(ctx context.Context, seen view, partition uint32, handler Handler) error {
	if !m.mayProcess(seen) {
		return nil
	}
	records, next, err := m.fetch(ctx, seen, partition)
	if err != nil {
		delete(m.leaders, partition)
		return m.unlessFinal(ctx, err)
	}
	for _, record := range records {
		if ctx.Err() != nil || !m.mayProcess(seen) {
			return nil
		}
		if err := handler(partition, record); err != nil {
			return fmt.Errorf("offset %d of %s-%d: %w", record.Offset, m.topic, partition, err)
		}
		m.advance(seen, partition, record.Offset+1)
	}
	m.advance(seen, partition, next)
	return nil
}

// reconcile commits. Only then does it give up the partitions that were taken away, and begin new ones.
func (m *member) reconcile(ctx context.Context) error {
	seen := m.view()
	if err := m.commit(ctx); err != nil || seen.assignment == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	offsets := map[uint32]uint64{}
	request := &v1.OffsetsRequest{GroupId: m.group, Partitions: seen.assignment.Partitions, Stable: true}
	for hasMore := len(request.Partitions) > 0; hasMore; {
		page, err := seen.coordinator.Offsets(ctx, request)
		if err != nil {
			return err
		}
		if err := check(page.Error); err != nil {
			return err
		}
		for _, committed := range page.Offsets {
			offsets[committed.Partition] = committed.Offset
		}
		request.Page, hasMore = &v1.PageRequest{Token: page.NextToken}, page.NextToken != ""
	}
	m.adopt(seen.assignment, offsets)
	return nil
}

func (m *member) commit(ctx context.Context) error {
	seen := m.view()
	if len(seen.owned) == 0 {
		return nil
	}
	request := &v1.CommitRequest{GroupId: m.group, MemberId: m.id, MemberEpoch: seen.epoch}
	for partition, offset := range seen.owned {
		one := &v1.OffsetToCommit{Topic: m.topic, TopicId: seen.topicID, Partition: partition, Offset: offset}
		request.Offsets = append(request.Offsets, one)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	response, err := seen.coordinator.Commit(ctx, request)
	if err != nil {
		return err
	}
	for _, failure := range response.Failures {
		// The next assignment takes the partitions of a deleted topic away.
		if !hasCode(failure.Error, v1.ErrorCode_ERROR_CODE_UNKNOWN_TOPIC_ID) {
			return check(failure.Error)
		}
	}
	return check(response.Error)
}

// fetch returns records, and the offset at which to go on after them.
func (m *member) fetch(ctx context.Context, seen view, partition uint32) ([]*v1.Record, uint64, error) {
	log, err := m.leader(ctx, partition)
	if err != nil {
		return nil, 0, err
	}
	began, offset := time.Now(), seen.owned[partition]
	ctx, cancel := context.WithTimeout(ctx, min(patience+2*m.lastFetch[partition], maxFetchTimeout))
	defer cancel()
	wanted := &v1.PartitionFetch{Topic: m.topic, TopicId: seen.topicID, Partition: partition, FetchOffset: offset}
	request := &v1.FetchRequest{MaxWaitMs: 100, MinBytes: 1, PlainRecords: true, Partitions: []*v1.PartitionFetch{wanted}}
	response, err := log.Fetch(ctx, request)
	m.lastFetch[partition] = time.Since(began)
	if err != nil || len(response.Partitions) == 0 {
		return nil, offset, err
	}
	fetched := response.Partitions[0]
	if !hasCode(fetched.Error, v1.ErrorCode_ERROR_CODE_OFFSET_OUT_OF_RANGE) {
		return fetched.Records, max(offset, fetched.NextOffset), check(fetched.Error)
	}
	earliest := &v1.PartitionOffsetQuery_Earliest{Earliest: true}
	query := &v1.PartitionOffsetQuery{Topic: m.topic, TopicId: seen.topicID, Partition: partition, At: earliest}
	starts, err := log.ListOffsets(ctx, &v1.ListOffsetsRequest{Partitions: []*v1.PartitionOffsetQuery{query}})
	if err != nil {
		return nil, 0, err
	}
	start := starts.Partitions[0]
	slog.Warn("the offset is out of range; going to the log start", "partition", partition, "offset", offset)
	return nil, start.GetOffset(), check(start.Error)
}

func (m *member) leader(ctx context.Context, partition uint32) (v1.LogClient, error) {
	if m.leaders[partition] == "" {
		leaders, err := m.cluster.leaders(ctx, m.topic)
		if err != nil {
			return nil, err
		}
		if m.leaders = leaders; leaders[partition] == "" {
			return nil, fmt.Errorf("partition %d has no leader", partition)
		}
	}
	broker, err := m.cluster.connect(m.leaders[partition])
	return v1.NewLogClient(broker), err
}
