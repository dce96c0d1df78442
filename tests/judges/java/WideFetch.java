import java.util.*;
import org.apache.kafka.common.TopicPartition;

/** Reads 20,010 partitions. The cluster has one broker, so one request names them all. */
final class WideFetch extends Program {
    WideFetch(String bootstrap) {
        super(bootstrap);
    }

    @Override
    void run() throws Exception {
        var all = new ArrayList<TopicPartition>();
        // Each topic must be served within the 30 s that a broker waits for it.
        for (int at = 0; at < 30; at++) {
            all.addAll(create("wide-" + at, 667));
        }
        var written = all.stream().filter(one -> one.partition() % 100 == 0).toList();
        fill(written, 1);
        outcome("fetch-20010", () -> expect(written.size(), read(all, written.size()).size()));
    }
}
