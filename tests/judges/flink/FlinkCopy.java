import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Optional;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies values with Flink's exactly-once sink. It continues from its newest checkpoint.
 *
 * <p>Arguments: brokers, input topic, output topic. It keeps its checkpoints in the current folder.
 */
public final class FlinkCopy {
  private FlinkCopy() {}

  public static void main(String[] args) throws Exception {
    Path checkpoints = Files.createDirectories(Path.of("checkpoints").toAbsolutePath());
    var settings = new Configuration();
    settings.setString("rest.bind-address", "127.0.0.1");
    settings.setString("execution.checkpointing.dir", checkpoints.toUri().toString());
    settings.setString("execution.checkpointing.interval", "500ms");
    settings.setString("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION");
    newest(checkpoints).ifPresent(found -> settings.setString("execution.state-recovery.path", found));
    var source =
        KafkaSource.<String>builder()
            .setBootstrapServers(args[0])
            .setTopics(args[1])
            .setStartingOffsets(OffsetsInitializer.earliest())
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
    var records =
        KafkaRecordSerializationSchema.<String>builder()
            .setTopic(args[2])
            .setValueSerializationSchema(new SimpleStringSchema())
            .build();
    var sink =
        KafkaSink.<String>builder()
            .setBootstrapServers(args[0])
            .setRecordSerializer(records)
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("flink")
            .build();
    var flink = StreamExecutionEnvironment.createLocalEnvironment(1, settings);
    flink.fromSource(source, WatermarkStrategy.noWatermarks(), "numbers").uid("source").sinkTo(sink).uid("sink");
    flink.execute();
  }

  private static Optional<String> newest(Path checkpoints) throws IOException {
    try (var files = Files.walk(checkpoints)) {
      return files
          .filter(file -> file.endsWith("_metadata"))
          .map(Path::getParent)
          .max(Comparator.comparing(folder -> Long.valueOf(folder.getFileName().toString().substring("chk-".length()))))
          .map(folder -> folder.toUri().toString());
    }
  }
}
