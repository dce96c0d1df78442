# shellcheck shell=bash
# Sends and works off orders with the `aws` command. The arguments are the queues.
set -euo pipefail

# Debian 12's version does not read this variable itself.
sqs() { aws --endpoint-url "$AWS_ENDPOINT_URL" --output json sqs "$@"; }

# A batch command succeeds even if some of its entries have failed.
batch() { sqs "$@" | jq -r '.Failed // empty | .[] | tostring' >&2; }

work() {
  while true; do
    messages=$(sqs receive-message --queue-url "$2" --max-number-of-messages 10 --wait-time-seconds 20)
    [ -n "$messages" ] || continue
    jq -r --arg queue "$1" '.Messages[] | "\($queue) \(.Body)"' <<<"$messages"
    entries=$(jq '[.Messages[] | {Id: .MessageId, ReceiptHandle}]' <<<"$messages")
    batch delete-message-batch --queue-url "$2" --entries "$entries"
  done
}

declare -A urls
for queue; do
  attributes=VisibilityTimeout=10
  [[ $queue != *.fifo ]] || attributes+=,FifoQueue=true
  urls[$queue]=$(sqs create-queue --queue-name "$queue" --attributes "$attributes" | jq -r .QueueUrl)
  work "$queue" "${urls[$queue]}" &
done

while read -r queue orders; do
  entry='{Id: ., MessageBody: .}'
  [[ $queue != *.fifo ]] || entry+=' + {MessageGroupId: split("-")[0], MessageDeduplicationId: .}'
  entries=$(jq -R "split(\" \") | map($entry)" <<<"$orders")
  batch send-message-batch --queue-url "${urls[$queue]}" --entries "$entries"
done
