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
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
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
 * The client of the programs in this directory. It stays in one JVM, so that its code is compiled when it counts.
 *
 * <p>Each input line is a command, and gets one line with a number. A command starts with a cluster's bootstrap
 * servers, a list of topics, and the number of partitions of each.
 */
public class Load {
    private static final int RECORD_BYTES = 1024;
    private static final int RECORDS_PER_BATCH = 100;
    private static final Duration POLL = Duration.ofMillis(100);
    private static final byte[] NOISE = new byte[1 << 20];
    private static final Map<String, Object> SINGLES = Map.of(
        "batch.size", 0, "linger.ms", 0, "max.request.size", 16 << 20, "retry.backoff.ms", 20,
        "retry.backoff.max.ms", 20);

    public static void main(String[] args) throws Exception {
        new Random(1).nextBytes(NOISE);
        Map<String, Admin> admins = new HashMap<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            String address = words[1];
            Supplier<Admin> admin =
                () -> admins.computeIfAbsent(address, it -> Admin.create(Map.of("bootstrap.servers", it)));
            List<String> topics = List.of(words[2].split(","));
            int count = Integer.parseInt(words[3]);
            List<TopicPartition> partitions = new ArrayList<>();
            for (String topic : topics) {
                for (int index = 0; index < count; index++) {
                    partitions.add(new TopicPartition(topic, index));
                }
            }
            System.out.println(switch (words[0]) {
                case "create" -> create(admin.get(), topics, count);
                case "end" -> end(admin.get(), partitions);
                case "trim" -> trim(admin.get(), partitions);
                case "fill" -> fill(address, partitions, Integer.parseInt(words[4]));
                case "read" -> read(address, partitions, Integer.parseInt(words[4]));
                case "lag" -> lag(
                    words[4], words[5], address, partitions, Integer.parseInt(words[6]), Integer.parseInt(words[7]));
                case "crowd" -> crowd(address, partitions, Integer.parseInt(words[4]), Integer.parseInt(words[5]));
                case "singles" -> singles(address, partitions, Integer.parseInt(words[4]));
                case "latency" -> latency(address, partitions, Integer.parseInt(words[4]), Integer.parseInt(words[5]));
                case "kill" -> kill(address, partitions, Integer.parseInt(words[4]), Long.parseLong(words[5]));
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
        return producer(address, Map.of("linger.ms", lingerMs));
    }

    private static KafkaProducer<byte[], byte[]> producer(String address, Map<String, Object> changed) {
        Map<String, Object> config = new HashMap<>(Map.of(
            "bootstrap.servers", address, "batch.size", 128 << 10, "send.buffer.bytes", -1,
            "max.block.ms", 600_000, "request.timeout.ms", 300_000, "delivery.timeout.ms", 600_000));
        config.putAll(changed);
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
        send(producer, new TopicPartition(topic, partition), number, () -> { });
    }

    private static void send(KafkaProducer<byte[], byte[]> producer, TopicPartition to, long number, Runnable onAck) {
        byte[] value = new byte[RECORD_BYTES];
        System.arraycopy(NOISE, Math.floorMod(number * 1021, NOISE.length - RECORD_BYTES), value, 0, RECORD_BYTES);
        ByteBuffer.wrap(value).putLong(number);
        producer.send(new ProducerRecord<>(to.topic(), to.partition(), null, value), (ignored, error) -> {
            if (error != null) {
                error.printStackTrace();
                Runtime.getRuntime().halt(1);
            }
            onAck.run();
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
                    send(producer, topic, number % copy.size(), waitUntil(began + number * 1_000_000_000L / rate));
                }
            });
            for (int read = 0; read < lags.length && !sending.isCompletedExceptionally(); ) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(POLL)) {
                    lags[read++] = System.nanoTime() - ByteBuffer.wrap(record.value()).getLong();
                }
            }
            sending.get();
        }
        return p99(lags);
    }

    /** The p99 in milliseconds from a record's scheduled send to its acknowledgment. */
    private static double latency(String address, List<TopicPartition> partitions, int rate, int seconds) {
        long[] latencies = new long[rate * seconds];
        try (var producer = producer(address, 5)) {
            producer.partitionsFor(partitions.get(0).topic());
            long began = System.nanoTime();
            for (int number = 0; number < latencies.length; number++) {
                int index = number;
                long due = began + number * 1_000_000_000L / rate;
                // One wake-up sends the records of a millisecond.
                waitUntil(due + Math.floorMod(began - due, 1_000_000));
                TopicPartition to = partitions.get(number / RECORDS_PER_BATCH % partitions.size());
                send(producer, to, number, () -> latencies[index] = System.nanoTime() - due);
            }
        }
        return p99(latencies);
    }

    /** The seconds in which several consumers, each with its own partitions, read the records. */
    private static double crowd(String address, List<TopicPartition> partitions, int records, int consumers) {
        long began = System.nanoTime();
        int each = partitions.size() / consumers;
        var reads = IntStream.range(0, consumers).mapToObj(it -> CompletableFuture.runAsync(
            () -> read(address, partitions.subList(it * each, (it + 1) * each), records / consumers),
            task -> new Thread(task).start()));
        reads.toList().forEach(CompletableFuture::join);
        return (System.nanoTime() - began) / 1e9;
    }

    /** Writes batches of one record to each partition. */
    private static double singles(String address, List<TopicPartition> partitions, int batches) {
        try (var producer = producer(address, SINGLES)) {
            for (int number = 0; number < batches; number++) {
                writeToEach(producer, partitions);
            }
        }
        return batches;
    }

    private static void writeToEach(KafkaProducer<byte[], byte[]> producer, List<TopicPartition> partitions) {
        partitions.forEach(it -> send(producer, it.topic(), it.partition(), 0));
        producer.flush();
    }

    /** The seconds from the kill of a broker's process until each partition that it led has acknowledged a record. */
    private static double kill(String address, List<TopicPartition> partitions, int broker, long pid) {
        try (var producer = producer(address, SINGLES)) {
            List<TopicPartition> led = partitions.stream().map(TopicPartition::topic).distinct()
                .flatMap(it -> producer.partitionsFor(it).stream()).filter(it -> it.leader().id() == broker)
                .map(it -> new TopicPartition(it.topic(), it.partition())).toList();
            if (led.size() < partitions.size() / 4) {
                throw new IllegalStateException("broker " + broker + " leads only " + led.size() + " partitions");
            }
            writeToEach(producer, led);
            long began = System.nanoTime();
            ProcessHandle.of(pid).orElseThrow().destroyForcibly();
            writeToEach(producer, led);
            return (System.nanoTime() - began) / 1e9;
        }
    }

    private static long waitUntil(long due) {
        while (System.nanoTime() < due) {
            LockSupport.parkNanos(due - System.nanoTime());
        }
        return due;
    }

    /** In milliseconds, without the first tenth, which includes the start of the clients. */
    private static double p99(long[] nanoseconds) {
        long[] steady = Arrays.copyOfRange(nanoseconds, nanoseconds.length / 10, nanoseconds.length);
        Arrays.sort(steady);
        return steady[(int) (steady.length * 0.99)] / 1e6;
    }
}
