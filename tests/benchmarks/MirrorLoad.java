import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * MirrorLoad SOURCE TARGET: the client of mirror.py. It stays in one JVM, so that its code is compiled when it counts.
 *
 * <p>Each input line is a command, and gets one line with a number. A command starts with a cluster, which is "source"
 * or "target", a list of topics, and the number of partitions of each.
 */
public class MirrorLoad {
    private static final int RECORD_BYTES = 1024;
    private static final int RECORDS_PER_BATCH = 100;
    private static final Duration POLL = Duration.ofMillis(100);
    private static final byte[] NOISE = new byte[1 << 20];

    public static void main(String[] args) throws Exception {
        new Random(1).nextBytes(NOISE);
        Map<String, String> addresses = Map.of("source", args[0], "target", args[1]);
        Map<String, Admin> admins = new HashMap<>();
        addresses.forEach((name, it) -> admins.put(name, Admin.create(Map.of("bootstrap.servers", it))));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            String address = addresses.get(words[1]);
            Admin admin = admins.get(words[1]);
            List<String> topics = List.of(words[2].split(","));
            int count = Integer.parseInt(words[3]);
            List<TopicPartition> partitions = new ArrayList<>();
            for (String topic : topics) {
                for (int index = 0; index < count; index++) {
                    partitions.add(new TopicPartition(topic, index));
                }
            }
            System.out.println(switch (words[0]) {
                case "create" -> create(admin, topics, count);
                case "end" -> end(admin, partitions);
                case "trim" -> trim(admin, partitions);
                case "fill" -> fill(address, partitions, Integer.parseInt(words[4]));
                case "read" -> read(address, partitions, Integer.parseInt(words[4]));
                case "lag" -> lag(
                    args[0], words[4], address, partitions, Integer.parseInt(words[5]), Integer.parseInt(words[6]));
                default -> throw new IllegalArgumentException(line);
            });
        }
    }

    private static double create(Admin admin, List<String> topics, int partitions) throws Exception {
        for (String topic : topics) {
            admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1))).all().get();
        }
        return topics.size();
    }

    private static Map<TopicPartition, Long> ends(Admin admin, List<TopicPartition> partitions) throws Exception {
        var latest = partitions.stream().collect(Collectors.toMap(it -> it, it -> OffsetSpec.latest()));
        var ends = admin.listOffsets(latest).all().get();
        return partitions.stream().collect(Collectors.toMap(it -> it, it -> ends.get(it).offset()));
    }

    /** The sum of the end offsets, or -1 while a partition is missing. */
    private static double end(Admin admin, List<TopicPartition> partitions) throws Exception {
        try {
            return ends(admin, partitions).values().stream().mapToLong(it -> it).sum();
        } catch (ExecutionException error) {
            if (error.getCause() instanceof RetriableException) {
                return -1;
            }
            throw error;
        }
    }

    /** Deletes all records, which frees the disk and the page cache for the next round. */
    private static double trim(Admin admin, List<TopicPartition> partitions) throws Exception {
        Map<TopicPartition, RecordsToDelete> all = new HashMap<>();
        ends(admin, partitions).forEach((partition, end) -> all.put(partition, RecordsToDelete.beforeOffset(end)));
        admin.deleteRecords(all).all().get();
        return all.size();
    }

    private static KafkaProducer<byte[], byte[]> producer(String address, int lingerMs) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", address, "linger.ms", lingerMs, "batch.size", 128 << 10, "send.buffer.bytes", -1,
            "max.block.ms", 600_000, "request.timeout.ms", 300_000, "delivery.timeout.ms", 600_000);
        return new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
    }

    private static KafkaConsumer<byte[], byte[]> consumer(String address, List<TopicPartition> partitions) {
        Map<String, Object> config =
            Map.of("bootstrap.servers", address, "max.poll.records", 5000, "receive.buffer.bytes", -1);
        var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(partitions);
        return consumer;
    }

    private static void send(KafkaProducer<byte[], byte[]> producer, String topic, int partition, long number) {
        byte[] value = new byte[RECORD_BYTES];
        System.arraycopy(NOISE, Math.floorMod(number * 1021, NOISE.length - RECORD_BYTES), value, 0, RECORD_BYTES);
        ByteBuffer.wrap(value).putLong(number);
        producer.send(new ProducerRecord<>(topic, partition, null, value), (ignored, error) -> {
            if (error != null) {
                error.printStackTrace();
                Runtime.getRuntime().halt(1);
            }
        });
    }

    /** Writes the records to the partitions in turn, and returns the bytes of their values. */
    private static double fill(String address, List<TopicPartition> partitions, int records) {
        try (var producer = producer(address, 5)) {
            for (int number = 0; number < records; number++) {
                TopicPartition partition = partitions.get(number / RECORDS_PER_BATCH % partitions.size());
                send(producer, partition.topic(), partition.partition(), number);
            }
        }
        return (double) records * RECORD_BYTES;
    }

    /** The seconds in which a connected consumer reads the records from the log start. */
    private static double read(String address, List<TopicPartition> partitions, int records) {
        try (var consumer = consumer(address, partitions)) {
            consumer.seekToBeginning(partitions);
            partitions.forEach(consumer::position);
            long began = System.nanoTime();
            for (int read = 0; read < records; ) {
                read += consumer.poll(POLL).count();
            }
            return (System.nanoTime() - began) / 1e9;
        }
    }

    /** The p99 in milliseconds from a record's scheduled send to its arrival from the copy. */
    private static double lag(
        String source, String topic, String target, List<TopicPartition> copy, int rate, int seconds
    ) throws Exception {
        long[] lags = new long[rate * seconds];
        try (var consumer = consumer(target, copy); var producer = producer(source, 0)) {
            consumer.seekToEnd(copy);
            copy.forEach(consumer::position);
            producer.partitionsFor(topic);
            CompletableFuture<Void> sending = CompletableFuture.runAsync(() -> {
                long began = System.nanoTime();
                for (int number = 0; number < lags.length; number++) {
                    long due = began + number * 1_000_000_000L / rate;
                    while (System.nanoTime() < due) {
                        LockSupport.parkNanos(due - System.nanoTime());
                    }
                    send(producer, topic, number % copy.size(), due);
                }
            });
            for (int read = 0; read < lags.length && !sending.isCompletedExceptionally(); ) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(POLL)) {
                    lags[read++] = System.nanoTime() - ByteBuffer.wrap(record.value()).getLong();
                }
            }
            sending.get();
        }
        // The first tenth includes the start of both clients.
        long[] steady = Arrays.copyOfRange(lags, lags.length / 10, lags.length);
        Arrays.sort(steady);
        return steady[(int) (steady.length * 0.99)] / 1e6;
    }
}
