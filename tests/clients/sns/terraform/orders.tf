# The topics, queues and subscriptions of the order service. Release 2 changes each of them.

terraform {
  required_providers {
    aws = { source = "hashicorp/aws" }
  }
}

variable "endpoint" { type = string }
variable "release" { type = number }

provider "aws" {
  region                  = "us-east-1"
  skip_metadata_api_check = true
  endpoints {
    iam = var.endpoint
    sns = var.endpoint
    sqs = var.endpoint
    sts = var.endpoint
  }
  default_tags {
    tags = local.is_first ? { release = 1, trial = "yes" } : { release = 2, team = "shop" }
  }
}

data "aws_caller_identity" "own" {}

locals {
  is_first = var.release == 1
  suffixes = { standard = "", fifo = ".fifo" }
  queues = {
    for pair in setproduct(["inventory", "payment", "shipping"], keys(local.suffixes)) :
    "shop-${pair[0]}${local.suffixes[pair[1]]}" => { service = pair[0], kind = pair[1] }
  }
  by_body       = jsonencode({ address = { country = [{ anything-but = "NZ" }] } })
  by_attributes = jsonencode({ delivery = ["parcel"], cents = [{ numeric = [">=", 1000] }] })
  # Release 2 removes one filter, and gives the other a new scope.
  filters = local.is_first ? { inventory = local.by_body, shipping = local.by_body } : { shipping = local.by_attributes }
}

resource "aws_sns_topic" "order_placed" {
  for_each                    = local.suffixes
  name                        = "order-placed${each.value}"
  display_name                = local.is_first ? null : "OrderPlaced"
  fifo_topic                  = each.key == "fifo"
  content_based_deduplication = each.key == "fifo" && local.is_first
}

resource "aws_sns_topic_policy" "order_placed" {
  for_each = aws_sns_topic.order_placed
  arn      = each.value.arn
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = { AWS = data.aws_caller_identity.own.account_id }
      Action    = local.is_first ? ["sns:Publish"] : ["sns:Publish", "sns:Subscribe"]
      Resource  = each.value.arn
    }]
  })
}

resource "aws_sqs_queue" "service" {
  for_each                   = local.queues
  name                       = each.key
  fifo_queue                 = each.value.kind == "fifo"
  visibility_timeout_seconds = local.is_first ? 30 : 60
}

resource "aws_sqs_queue" "undelivered" {
  for_each   = local.suffixes
  name       = "shop-undelivered${each.value}"
  fifo_queue = each.key == "fifo"
}

resource "aws_sqs_queue_policy" "service" {
  for_each  = local.queues
  queue_url = aws_sqs_queue.service[each.key].url
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Sid       = "Release${var.release}"
      Effect    = "Allow"
      Principal = { Service = "sns.amazonaws.com" }
      Action    = "sqs:SendMessage"
      Resource  = aws_sqs_queue.service[each.key].arn
      Condition = { ArnEquals = { "aws:SourceArn" = aws_sns_topic.order_placed[each.value.kind].arn } }
    }]
  })
}

resource "aws_sns_topic_subscription" "service" {
  for_each             = local.queues
  topic_arn            = aws_sns_topic.order_placed[each.value.kind].arn
  protocol             = "sqs"
  endpoint             = aws_sqs_queue.service[each.key].arn
  raw_message_delivery = local.is_first || each.value.service != "payment"
  filter_policy        = lookup(local.filters, each.value.service, null)
  filter_policy_scope = (
    contains(keys(local.filters), each.value.service) ? (local.is_first ? "MessageBody" : "MessageAttributes") : null
  )
  redrive_policy = (
    each.value.service == (local.is_first ? "inventory" : "payment")
    ? jsonencode({ deadLetterTargetArn = aws_sqs_queue.undelivered[each.value.kind].arn })
    : null
  )
}
