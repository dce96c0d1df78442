package shop;

import static java.nio.charset.StandardCharsets.UTF_8;
import static software.amazon.awssdk.services.sqs.model.QueueAttributeName.POLICY;
import static software.amazon.awssdk.services.sqs.model.QueueAttributeName.QUEUE_ARN;

import io.awspring.cloud.sns.core.SnsTemplate;
import io.awspring.cloud.sqs.annotation.SqsListener;
import io.awspring.cloud.sqs.listener.SqsHeaders;
import io.awspring.cloud.sqs.support.converter.SnsNotification;
import java.io.PrintStream;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.messaging.handler.annotation.Header;
import software.amazon.awssdk.services.sns.SnsClient;
import software.amazon.awssdk.services.sqs.SqsAsyncClient;

/** Runs the order service with Spring Cloud AWS, which creates the queues by itself. */
@SpringBootConfiguration
@EnableAutoConfiguration
public class Orders {
  private static final String TO_SHIP =
      """
      {"delivery": ["parcel"], "cents": [{"numeric": [">=", 1000]}]}""";
  private static final String LET_TOPIC_SEND =
      """
      {"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow", "Principal": {"Service": "sns.amazonaws.com"},
        "Action": "sqs:SendMessage", "Resource": "%s",
        "Condition": {"ArnEquals": {"aws:SourceArn": "%s"}}}]}""";
  private static final Map<String, Map<String, String>> SUBSCRIPTIONS =
      Map.of(
          "shop-inventory", Map.of("RawMessageDelivery", "true"),
          "shop-payment", Map.of(),
          "shop-shipping", Map.of("RawMessageDelivery", "true", "FilterPolicy", TO_SHIP));
  private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);

  @SqsListener({"shop-inventory", "shop-shipping"})
  void take(
      String body,
      @Header(SqsHeaders.SQS_QUEUE_NAME_HEADER) String queue,
      @Header("delivery") String delivery,
      @Header("cents") Long cents) {
    OUT.println(String.join(" ", queue, delivery, cents.toString(), body));
  }

  // One listener cannot have both kinds of queue.
  @SqsListener({"shop-inventory.fifo", "shop-shipping.fifo"})
  void takeInOrder(
      String body,
      @Header(SqsHeaders.SQS_QUEUE_NAME_HEADER) String queue,
      @Header("delivery") String delivery,
      @Header("cents") Long cents) {
    take(body, queue, delivery, cents);
  }

  @SqsListener("shop-payment")
  void charge(SnsNotification<String> envelope) {
    open("shop-payment", envelope);
  }

  @SqsListener("shop-payment.fifo")
  void chargeInOrder(SnsNotification<String> envelope) {
    open("shop-payment.fifo", envelope);
  }

  private void open(String queue, SnsNotification<String> envelope) {
    var attributes = envelope.getMessageAttributes();
    var cents = Long.valueOf(attributes.get("cents").getValue());
    take(envelope.getMessage(), queue, attributes.get("delivery").getValue(), cents);
  }

  private static void subscribe(SnsClient sns, SqsAsyncClient sqs, String suffix) {
    var fifo = suffix.isEmpty() ? Map.<String, String>of() : Map.of("FifoTopic", "true");
    var topic = sns.createTopic(it -> it.name("order-placed" + suffix).attributes(fifo)).topicArn();
    SUBSCRIPTIONS.forEach(
        (service, attributes) -> {
          var url = sqs.getQueueUrl(it -> it.queueName(service + suffix)).join().queueUrl();
          var found = sqs.getQueueAttributes(it -> it.queueUrl(url).attributeNames(QUEUE_ARN));
          var queue = found.join().attributes().get(QUEUE_ARN);
          var policy = Map.of(POLICY, LET_TOPIC_SEND.formatted(queue, topic));
          sqs.setQueueAttributes(it -> it.queueUrl(url).attributes(policy)).join();
          sns.subscribe(
              it -> it.topicArn(topic).protocol("sqs").endpoint(queue).attributes(attributes));
        });
  }

  public static void main(String[] arguments) {
    var application = new SpringApplication(Orders.class);
    application.setDefaultProperties(
        Map.of(
            "spring.cloud.aws.endpoint", System.getenv("AWS_ENDPOINT_URL"),
            "spring.main.banner-mode", "off",
            "logging.level.root", "warn"));
    var context = application.run();
    for (var suffix : List.of("", ".fifo")) {
      subscribe(context.getBean(SnsClient.class), context.getBean(SqsAsyncClient.class), suffix);
    }
    var template = context.getBean(SnsTemplate.class);
    for (var lines = new Scanner(System.in, UTF_8); lines.hasNextLine(); ) {
      var words = lines.nextLine().split(" ", 6);
      var order = io.awspring.cloud.sns.core.SnsNotification.builder(words[5]);
      order.subject("OrderPlaced").header("delivery", words[3]);
      order.header("cents", Long.valueOf(words[4]));
      if (words[0].endsWith(".fifo")) {
        order.groupId(words[1]).deduplicationId(words[2]);
      }
      template.sendNotification(words[0], order.build());
    }
    System.exit(0);
  }
}
