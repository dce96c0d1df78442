package shop;

import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.core.BindingBuilder;
import org.springframework.amqp.core.DirectExchange;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.rabbit.annotation.EnableRabbit;
import org.springframework.amqp.rabbit.annotation.Exchange;
import org.springframework.amqp.rabbit.annotation.Queue;
import org.springframework.amqp.rabbit.annotation.QueueBinding;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.config.SimpleRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.connection.CachingConnectionFactory;
import org.springframework.amqp.rabbit.connection.CorrelationData;
import org.springframework.amqp.rabbit.core.RabbitAdmin;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.listener.DirectMessageListenerContainer;
import org.springframework.amqp.rabbit.transaction.RabbitTransactionManager;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.transaction.support.TransactionTemplate;

/** Stories for Spring AMQP. The arguments are a URL, and names such as spring/rpc. */
@EnableRabbit
public class Shop {
  private static final CachingConnectionFactory PLAIN = new CachingConnectionFactory();
  private static final CachingConnectionFactory CONFIRMING = new CachingConnectionFactory();
  private final RabbitAdmin admin = new RabbitAdmin(PLAIN);
  private final RabbitTemplate template = new RabbitTemplate(CONFIRMING);
  private final BlockingQueue<String> events = new LinkedBlockingQueue<>();

  @Bean
  RabbitAdmin admin() {
    return admin;
  }

  @Bean
  SimpleRabbitListenerContainerFactory rabbitListenerContainerFactory() {
    var factory = new SimpleRabbitListenerContainerFactory();
    factory.setConnectionFactory(PLAIN);
    return factory;
  }

  @RabbitListener(
      bindings =
          @QueueBinding(
              value = @Queue,
              exchange = @Exchange(name = "spring.events", type = "topic"),
              key = "order.*"))
  void onEvent(String event) {
    events.add(event);
  }

  @RabbitListener(queuesToDeclare = @Queue("spring.quotes"), concurrency = "2")
  String quote(Message request) {
    return new String(request.getBody()) + " for " + request.getMessageProperties().getReplyTo();
  }

  void listener() throws Exception {
    for (var key : List.of("order.paid", "refund.paid", "order.sent")) {
      template.convertAndSend("spring.events", key, key);
    }
    var received = List.of(events.take(), events.take());
    equal(received.stream().sorted().toList(), List.of("order.paid", "order.sent"));
  }

  /** Spring falls back to temporary queues if it finds no direct reply-to. */
  void rpc() {
    for (var replyTo : List.of("amq.rabbitmq.reply-to.", "amq.gen-")) {
      var caller = new RabbitTemplate(CONFIRMING);
      caller.setUseTemporaryReplyQueues(replyTo.equals("amq.gen-"));
      caller.setReplyTimeout(-1);
      var reply = (String) caller.convertSendAndReceive("spring.quotes", "bolts");
      var start = "bolts for " + replyTo;
      equal(reply.substring(0, start.length()), start);
      caller.stop();
    }
  }

  void confirms() throws Exception {
    var queue = admin.declareQueue(durable().quorum().build());
    var routed = new CorrelationData();
    var unroutable = new CorrelationData();
    template.setMandatory(true);
    template.convertAndSend("", queue, "order", routed);
    template.convertAndSend("", queue + ".missing", "order", unroutable);
    equal(routed.getFuture().get().ack(), true);
    equal(routed.getReturned(), null);
    equal(unroutable.getFuture().get().ack(), true);
    equal(unroutable.getReturned().getReplyCode(), 312);
    equal(template.receiveAndConvert(queue, -1), "order");
    admin.deleteQueue(queue);
    equal(admin.getQueueInfo(queue), null);
  }

  void deadLetters() throws Exception {
    var dead = admin.declareQueue(durable().build());
    var queue =
        admin.declareQueue(durable().deadLetterExchange("").deadLetterRoutingKey(dead).build());
    var redelivered = new LinkedBlockingQueue<Boolean>();
    var container = new DirectMessageListenerContainer(PLAIN);
    container.setQueueNames(queue);
    container.setErrorHandler(expected -> {});
    container.setMessageListener(
        message -> {
          var isSecond = message.getMessageProperties().isRedelivered();
          redelivered.add(isSecond);
          throw isSecond
              ? new AmqpRejectAndDontRequeueException("the card is invalid")
              : new IllegalStateException("the bank is busy");
        });
    container.start();
    template.convertAndSend(queue, "order");
    var death = template.receive(dead, -1).getMessageProperties().getXDeathHeader().get(0);
    container.stop();
    equal(new ArrayList<>(redelivered), List.of(false, true));
    equal(death.get("queue"), queue);
    equal(death.get("reason"), "rejected");
    equal(death.get("count"), 1L);
  }

  /** The short delay overtakes the long one, and is not cut short. */
  @SuppressWarnings("removal") // Spring is dropping these calls, but its users' programs have them.
  void delayed() {
    var exchange = new DirectExchange("spring." + UUID.randomUUID());
    exchange.setDelayed(true);
    admin.declareExchange(exchange);
    var queue = durable().build();
    admin.declareQueue(queue);
    admin.declareBinding(BindingBuilder.bind(queue).to(exchange).with("due"));
    var began = System.nanoTime();
    for (var delay : List.of(3_600_000L, 1_500L)) {
      template.convertAndSend(
          exchange.getName(),
          "due",
          "after " + delay,
          message -> {
            message.getMessageProperties().setDelayLong(delay);
            return message;
          });
    }
    var message = template.receive(queue.getName(), -1);
    equal(new String(message.getBody()), "after 1500");
    equal(System.nanoTime() - began >= TimeUnit.MILLISECONDS.toNanos(1_500), true);
    equal(Math.abs(message.getMessageProperties().getReceivedDelayLong()), 1_500L);
    equal(template.receive(queue.getName()), null);
  }

  void transactions() {
    var from = admin.declareQueue(durable().build());
    var to = admin.declareQueue(durable().build());
    var mover = new RabbitTemplate(PLAIN);
    mover.setChannelTransacted(true);
    mover.convertAndSend(from, "order");
    var transaction = new TransactionTemplate(new RabbitTransactionManager(PLAIN));
    for (var outcome : List.of(" undone", " moved")) {
      transaction.executeWithoutResult(
          status -> {
            mover.convertAndSend(to, mover.receiveAndConvert(from) + outcome);
            if (outcome.equals(" undone")) {
              status.setRollbackOnly();
            }
          });
    }
    equal(mover.receiveAndConvert(to), "order moved");
    equal(mover.receive(to), null);
    equal(mover.receive(from), null);
  }

  private static QueueBuilder durable() {
    return QueueBuilder.durable("spring." + UUID.randomUUID());
  }

  private static void equal(Object found, Object expected) {
    if (!Objects.equals(found, expected)) {
      throw new AssertionError("found " + found + ", expected " + expected);
    }
  }

  private boolean passes(String name) {
    var story = name.substring(name.indexOf('/') + 1);
    var task = new FutureTask<>(() -> Shop.class.getDeclaredMethod(story).invoke(this));
    new Thread(task).start();
    try {
      var seconds = System.getenv().getOrDefault("JUDGE_SECONDS", "120");
      task.get(Long.parseLong(seconds), TimeUnit.SECONDS);
      System.out.println("PASSED " + name);
      return true;
    } catch (Exception failure) {
      System.out.println("FAILED " + name + " " + NestedExceptionUtils.getMostSpecificCause(failure));
      failure.printStackTrace();
      return false;
    }
  }

  public static void main(String[] arguments) {
    PLAIN.setUri(arguments[0]);
    CONFIRMING.setUri(arguments[0]);
    CONFIRMING.setPublisherConfirmType(CachingConnectionFactory.ConfirmType.CORRELATED);
    CONFIRMING.setPublisherReturns(true);
    var allPass = true;
    try (var context = new AnnotationConfigApplicationContext(Shop.class)) {
      for (var name : List.of(arguments).subList(1, arguments.length)) {
        allPass &= context.getBean(Shop.class).passes(name);
      }
    } catch (RuntimeException failure) {
      // The connections' threads would keep the program alive.
      failure.printStackTrace();
      allPass = false;
    }
    System.exit(allPass ? 0 : 1);
  }
}
