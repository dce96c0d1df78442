package shop;

import io.awspring.cloud.sqs.annotation.SqsListener;
import io.awspring.cloud.sqs.operations.SqsTemplate;
import java.util.Map;
import java.util.Scanner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;

/** Sends and works off orders with Spring Cloud AWS, which creates the two queues by itself. */
@SpringBootConfiguration
@EnableAutoConfiguration
public class Orders {
  @SqsListener(value = "orders", messageVisibilitySeconds = "10")
  void charge(String order) {
    System.out.println("orders " + order);
  }

  @SqsListener(value = "orders.fifo", messageVisibilitySeconds = "10")
  void chargeInOrder(String order) {
    System.out.println("orders.fifo " + order);
  }

  public static void main(String[] arguments) {
    var application = new SpringApplication(Orders.class);
    application.setDefaultProperties(
        Map.of(
            "spring.cloud.aws.endpoint", System.getenv("AWS_ENDPOINT_URL"),
            "spring.main.banner-mode", "off",
            "logging.level.root", "warn"));
    var template = application.run().getBean(SqsTemplate.class);
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      var words = lines.nextLine().split(" ", 2);
      for (var order : words[1].split(" ")) {
        template.send(
            to -> {
              to.queue(words[0]).payload(order);
              if (words[0].endsWith(".fifo")) {
                to.messageGroupId(order.split("-")[0]);
              }
            });
      }
    }
    System.exit(0);
  }
}
