module stories

go 1.27.0

require (
	github.com/michaelklishin/rabbit-hole/v3 v3.6.0
	github.com/rabbitmq/amqp091-go v1.17.0
)
