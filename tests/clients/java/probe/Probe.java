import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The probe of {@code cargo xtask measure kills} for Kafka's Java client.
 * proving/src/bin/measure/kills/probe.rs describes its arguments and output.
 */
public record Probe(Producer<String, String> producer, String topic, int partition, long pauseMs)
        implements Runnable {

    public static void main(String[] args) {
        var config = new Properties();
        config.put("bootstrap.servers", args[1]);
        config.put("acks", "all");
        if (args[5].equals("tuned")) {
            config.put("retry.backoff.max.ms", "100");
            config.put("reconnect.backoff.max.ms", "100");
        }
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        for (int partition = 0; partition < Integer.parseInt(args[3]); partition++) {
            new Thread(new Probe(producer, args[2], partition, Long.parseLong(args[4]))).start();
        }
    }

    @Override
    public void run() {
        try {
            while (!System.out.checkError()) {
                send();
                Thread.sleep(pauseMs);
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private void send() throws InterruptedException {
        long sent = System.currentTimeMillis();
        try {
            producer.send(new ProducerRecord<>(topic, partition, null, "probe")).get();
            System.out.println(partition + " " + sent + " " + System.currentTimeMillis());
        } catch (ExecutionException failed) {
            System.err.println(failed.getCause());
        }
    }
}
