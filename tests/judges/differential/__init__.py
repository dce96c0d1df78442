"""Runs generated programs at RabbitMQ and at Tidelog, and compares what clients see.

1. `generate` draws a program of `steps` from a seed.
2. `lockstep` runs each step at RabbitMQ, and waits until Tidelog shows the same `outcome`.
   Each server has a `driver`, which uses pika through `channel`.
3. `races` leaves out what RabbitMQ does not determine, and `intended` what should differ.
   Both read the reference's `topology`.
4. `shrink` shortens a program that shows a difference.
"""
