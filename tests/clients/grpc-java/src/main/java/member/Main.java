package member;

import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import java.util.concurrent.Semaphore;

/**
 * A member of a consumer group, with nothing but gRPC and the .proto files.
 *
 * <pre>
 * mvn compile dependency:copy-dependencies
 * java -cp 'target/classes:target/dependency/*' member.Main 127.0.0.1:7171 shipping orders
 * </pre>
 *
 * It prints each record's value until its standard input ends. A value that begins with "hold"
 * stands for slow work, which lasts until the next line of input.
 */
final class Main {
    private Main() {}

    static void main(String[] words) throws Exception {
        if (words.length != 3) {
            System.err.println("usage: member HOST:PORT GROUP TOPIC");
            System.exit(2);
        }
        var plain = InsecureChannelCredentials.create();
        try (var cluster = new Cluster(words[0], address -> Grpc.newChannelBuilder(address, plain))) {
            var member = new Member(cluster, words[1], words[2]);
            var lines = new Semaphore(0);
            Thread.ofPlatform().daemon().start(() -> {
                while (IO.readln() != null) {
                    lines.release();
                }
                member.stop();
                lines.release();
            });
            member.run((_, record) -> {
                var value = record.getValue().toStringUtf8();
                IO.println(value);
                if (value.startsWith("hold")) {
                    lines.acquire();
                }
            });
        }
    }
}
