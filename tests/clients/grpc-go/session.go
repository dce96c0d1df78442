package main

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	v1 "tidelog/v1"
)

// session keeps a member in its group. It runs beside the handler, so that heartbeats never wait.
type session struct {
	cluster          *Cluster
	group, topic, id string

	// Guards the fields below. It is never held during a call.
	mu          sync.Mutex
	coordinator v1.GroupsClient
	epoch       uint32
	leaseEnd    time.Time
	// Rises whenever the member is removed from the group.
	incarnation int
	topicID     []byte
	// The next offset of each owned partition.
	owned map[uint32]uint64
	// The present stream's newest assignment, until it is applied.
	assignment *v1.Assignment
	requests   chan *v1.SessionRequest
	endStream  context.CancelFunc
	isLeaving  bool
}

// keep opens one stream after another, until the member leaves or is refused for good.
func (s *session) keep(ctx context.Context) error {
	for {
		err := s.serve(ctx)
		s.mu.Lock()
		isLeaving := s.isLeaving
		s.mu.Unlock()
		if isLeaving || ctx.Err() != nil {
			return nil
		}
		if isFinal(err) {
			return err
		}
		slog.Warn("lost the coordinator; reconnecting", "group", s.group, "error", err)
		time.Sleep(pause)
	}
}

// serve joins or resumes, and serves the stream until it ends or falls silent.
func (s *session) serve(ctx context.Context) error {
	groups, err := s.cluster.coordinator(ctx, s.group)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// The send times of the requests that await a response.
	unanswered := []time.Time{time.Now()}
	silence := time.AfterFunc(patience, cancel)
	defer silence.Stop()
	requests := s.join(groups, cancel)
	stream, err := groups.Session(ctx)
	if err != nil {
		return err
	}
	events, failure := make(chan *v1.SessionEvent), make(chan error, 1)
	go func() { failure <- receive(ctx, stream, events) }()
	var beats <-chan time.Time
	for {
		select {
		case err := <-failure:
			return err
		case request := <-requests:
			// After io.EOF, receive reports why the stream has ended.
			if err := stream.Send(request); err != nil && err != io.EOF {
				return err
			}
		case <-beats:
			unanswered = append(unanswered, time.Now())
			s.beat()
		case event := <-events:
			if joined := event.GetJoined(); joined != nil {
				beats = time.Tick(min(time.Second, time.Duration(joined.HeartbeatIntervalMs)*time.Millisecond))
			}
			if unanswered, err = s.handle(event, unanswered); err != nil {
				return err
			}
		}
		if silence.Stop(); len(unanswered) > 0 {
			silence.Reset(time.Until(unanswered[0].Add(patience)))
		}
	}
}

func receive(ctx context.Context, stream v1.Groups_SessionClient, events chan<- *v1.SessionEvent) error {
	for {
		event, err := stream.Recv()
		if err != nil {
			return err
		}
		select {
		case events <- event:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// join forgets the old stream, and returns the requests for a new one.
func (s *session) join(groups v1.GroupsClient, endStream context.CancelFunc) <-chan *v1.SessionRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.coordinator, s.endStream, s.assignment = groups, endStream, nil
	s.requests = make(chan *v1.SessionRequest, 16)
	s.send(&v1.SessionRequest{Request: &v1.SessionRequest_Join{Join: &v1.Join{
		GroupId:      s.group,
		MemberId:     s.id,
		MemberEpoch:  s.epoch,
		Subscription: &v1.Subscribe{Topics: []string{s.topic}},
		Owned:        s.ownedPartitions(),
		ClientId:     "go",
		UsesLease:    true,
	}}})
	if s.isLeaving {
		s.sendLeave()
	}
	return s.requests
}

func (s *session) beat() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.send(&v1.SessionRequest{Request: &v1.SessionRequest_Heartbeat{Heartbeat: &v1.Heartbeat{MemberEpoch: s.epoch}}})
}

// handle applies an event, and returns the send times that still await a response.
func (s *session) handle(event *v1.SessionEvent, unanswered []time.Time) ([]time.Time, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	renew := func(epoch uint32, leaseMs *uint32) {
		term := 3 * time.Second
		if leaseMs != nil {
			term = time.Duration(*leaseMs) * time.Millisecond
		}
		s.epoch, s.leaseEnd, unanswered = max(s.epoch, epoch), unanswered[0].Add(term-term/10), unanswered[1:]
	}
	switch event := event.Event.(type) {
	case *v1.SessionEvent_Joined:
		renew(event.Joined.MemberEpoch, event.Joined.LeaseMs)
	case *v1.SessionEvent_Heartbeat:
		renew(event.Heartbeat.MemberEpoch, event.Heartbeat.LeaseMs)
	case *v1.SessionEvent_Assignment:
		s.epoch, s.assignment = max(s.epoch, event.Assignment.MemberEpoch), event.Assignment
	case *v1.SessionEvent_Ended:
		if isRemoved(event.Ended) {
			s.owned, s.assignment, s.epoch, s.leaseEnd = nil, nil, 0, time.Time{}
			s.incarnation++
		}
		return nil, check(event.Ended)
	}
	return unanswered, nil
}

// adopt takes the assigned partitions at these offsets, unless the assignment is outdated.
func (s *session) adopt(assignment *v1.Assignment, offsets map[uint32]uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if assignment != s.assignment {
		return
	}
	s.assignment, s.owned = nil, map[uint32]uint64{}
	for _, topic := range assignment.Partitions {
		s.topicID = topic.TopicId
		for _, partition := range topic.Partitions {
			s.owned[partition] = offsets[partition]
		}
	}
	s.send(&v1.SessionRequest{Request: &v1.SessionRequest_Revoked{Revoked: &v1.Revoked{
		MemberEpoch:       s.epoch,
		AssignmentVersion: assignment.Version,
		Owned:             s.ownedPartitions(),
	}}})
}

// view is a copy of what a session knows at one moment.
type view struct {
	coordinator v1.GroupsClient
	epoch       uint32
	incarnation int
	topicID     []byte
	owned       map[uint32]uint64
	assignment  *v1.Assignment
}

func (s *session) view() view {
	s.mu.Lock()
	defer s.mu.Unlock()
	return view{s.coordinator, s.epoch, s.incarnation, s.topicID, maps.Clone(s.owned), s.assignment}
}

// mayProcess is true if the member has a lease on the partitions of a view, and owes no handover.
func (s *session) mayProcess(seen view) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.incarnation == seen.incarnation && s.assignment == nil && time.Now().Before(s.leaseEnd)
}

// advance notes that the records before an offset are processed.
func (s *session) advance(seen view, partition uint32, offset uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.incarnation == seen.incarnation {
		s.owned[partition] = offset
	}
}

func (s *session) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isLeaving = true
	s.sendLeave()
}

// The caller of the following methods holds the lock.

func (s *session) sendLeave() {
	s.send(&v1.SessionRequest{Request: &v1.SessionRequest_Leave{Leave: &v1.Leave{}}})
}

// send ends a stream that takes no more requests. The next Join repeats what they would say.
func (s *session) send(request *v1.SessionRequest) {
	select {
	case s.requests <- request:
	default:
		s.endStream()
	}
}

func (s *session) ownedPartitions() []*v1.TopicPartitions {
	if len(s.owned) == 0 {
		return nil
	}
	return []*v1.TopicPartitions{{Topic: s.topic, TopicId: s.topicID, Partitions: slices.Sorted(maps.Keys(s.owned))}}
}
