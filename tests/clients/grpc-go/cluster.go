package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	v1 "tidelog/v1"
)

const (
	// Time after which a broker counts as silent.
	patience        = 2 * time.Second
	pause           = 100 * time.Millisecond
	maxMessageBytes = 64 << 20
)

// Refusal is an error that a broker put into its response.
type Refusal struct{ Cause *v1.Error }

func (r Refusal) Error() string { return r.Cause.Message }

func check(cause *v1.Error) error {
	if cause.GetCode() == 0 {
		return nil
	}
	return Refusal{cause}
}

func hasCode(cause *v1.Error, wanted ...v1.ErrorCode) bool {
	return slices.Contains(wanted, v1.ErrorCode(cause.GetCode()))
}

func isRemoved(cause *v1.Error) bool {
	return hasCode(cause, v1.ErrorCode_ERROR_CODE_UNKNOWN_MEMBER_ID, v1.ErrorCode_ERROR_CODE_FENCED_MEMBER_EPOCH)
}

// isFinal is true if no retry cures the error. A member that was removed joins again.
func isFinal(err error) bool {
	if refusal, ok := errors.AsType[Refusal](err); ok {
		cause := refusal.Cause
		return cause.Retriable != nil && !*cause.Retriable && !isRemoved(cause)
	}
	return status.Code(err) == codes.Unauthenticated
}

// Cluster keeps one connection for each broker, and finds leaders and coordinators.
type Cluster struct {
	options []grpc.DialOption

	mu          sync.Mutex
	connections map[string]*grpc.ClientConn
	brokers     []string
	turn        int
}

// NewCluster connects lazily. The options choose TLS and the login.
func NewCluster(bootstrap string, options ...grpc.DialOption) *Cluster {
	limit := grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes))
	return &Cluster{
		options:     append([]grpc.DialOption{limit}, options...),
		connections: map[string]*grpc.ClientConn{},
		brokers:     []string{bootstrap},
	}
}

// Close closes all connections.
func (c *Cluster) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, connection := range c.connections {
		connection.Close()
	}
}

func (c *Cluster) connect(address string) (*grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.connections[address]; known != nil {
		return known, nil
	}
	connection, err := grpc.NewClient(address, c.options...)
	if err == nil {
		c.connections[address] = connection
	}
	return connection, err
}

// anyBroker takes the brokers in turn, so that a silent one delays only one attempt.
func (c *Cluster) anyBroker() (*grpc.ClientConn, error) {
	c.mu.Lock()
	c.turn++
	address := c.brokers[c.turn%len(c.brokers)]
	c.mu.Unlock()
	return c.connect(address)
}

func (c *Cluster) coordinator(ctx context.Context, group string) (v1.GroupsClient, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	broker, err := c.anyBroker()
	if err != nil {
		return nil, err
	}
	request := &v1.FindCoordinatorRequest{GroupIds: []string{group}}
	response, err := v1.NewGroupsClient(broker).FindCoordinator(ctx, request)
	if err != nil {
		return nil, err
	}
	found := response.Coordinators[0]
	if err := check(found.Error); err != nil {
		return nil, err
	}
	broker, err = c.connect(found.Coordinator.GetAddress())
	return v1.NewGroupsClient(broker), err
}

// leaders returns the address of each partition's leader. It also learns of all brokers.
func (c *Cluster) leaders(ctx context.Context, topic string) (map[uint32]string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	broker, err := c.anyBroker()
	if err != nil {
		return nil, err
	}
	metadata, err := v1.NewAdminClient(broker).Metadata(ctx, &v1.MetadataRequest{Topics: []string{topic}})
	if err != nil {
		return nil, fmt.Errorf("asking for the leaders of %s: %w", topic, err)
	}
	addresses := map[uint32]string{}
	c.mu.Lock()
	for _, broker := range metadata.Brokers {
		addresses[broker.BrokerId] = broker.Address
		if !slices.Contains(c.brokers, broker.Address) {
			c.brokers = append(c.brokers, broker.Address)
		}
	}
	c.mu.Unlock()
	leaders := map[uint32]string{}
	for _, found := range metadata.Topics {
		for _, partition := range found.Partitions {
			leaders[partition.Partition] = addresses[partition.Leader]
		}
	}
	return leaders, check(metadata.Error)
}
