module load

go 1.27.0

require (
	github.com/confluentinc/confluent-kafka-go/v2 v2.16.1
	github.com/nats-io/nats.go v1.56.0
	github.com/rabbitmq/rabbitmq-stream-go-client v1.10.1
)
