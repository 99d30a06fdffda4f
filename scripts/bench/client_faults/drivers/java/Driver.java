import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.lease.LeaseKeepAliveResponse;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.grpc.stub.StreamObserver;
import java.io.File;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/** One client of jetcd. ../__init__.py describes what a driver does. */
public record Driver(int number, Client client) implements Callable<Void> {
    static final int TTL_SECONDS = 10;
    static final int TIMEOUT_SECONDS = 5;
    static final int INTERVAL_MS = 500;
    static final ByteSequence KEY = bytes(System.getenv("KEY"));
    static final String[] MEMBER_IDS = System.getenv("MEMBER_IDS").split(",");

    public static void main(String[] urls) {
        var drivers = new ExecutorCompletionService<Void>(Executors.newCachedThreadPool());
        try {
            for (int number = 0; number < urls.length; number++) {
                drivers.submit(new Driver(number, connect(urls)));
            }
            drivers.take().get();
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    static Client connect(String[] urls) throws Exception {
        ClientBuilder builder = Client.builder().endpoints(urls);
        if (System.getenv("PASSWORD") != null) {
            builder.user(bytes("root")).password(bytes(System.getenv("PASSWORD")));
            builder.sslContext(tls -> tls.trustManager(new File(System.getenv("CA_FILE"))));
        }
        return builder.build();
    }

    static ByteSequence bytes(String text) {
        return ByteSequence.from(text.getBytes());
    }

    @Override
    public Void call() throws Exception {
        KV kv = client.getKVClient();
        for (int member = 0; member < MEMBER_IDS.length; member++) {
            sendNextCallTo(member); // Waits for all connections.
        }
        watch();
        putWithLease(); // Loads the classes before time counts.
        report("ready");
        System.in.read();
        keepAlive(putWithLease());
        report("leased");
        while (true) {
            request("put", kv.put(KEY, bytes("x")));
            request("get", kv.get(KEY));
            Thread.sleep(INTERVAL_MS);
        }
    }

    /** jetcd uses the members in turn, so this reads until the preceding member has responded. */
    void sendNextCallTo(int member) throws Exception {
        long preceding = Long.parseUnsignedLong(MEMBER_IDS[Math.floorMod(member - 1, MEMBER_IDS.length)]);
        while (client.getKVClient().get(KEY).get().getHeader().getMemberId() != preceding) {
            Thread.sleep(10);
        }
    }

    void watch() throws Exception {
        var created = new CompletableFuture<Long>();
        sendNextCallTo(number);
        // jetcd reopens its streams after errors, so only their completion counts.
        client.getWatchClient().watch(KEY, WatchOption.builder().withCreateNotify(true).build(), Watch.listener(
            response -> {
                created.complete(response.getHeader().getMemberId());
                response.getEvents().forEach(event -> report("event " + event.getKeyValue().getVersion()));
            },
            System.err::println,
            () -> report("watch-ended")));
        if (created.get() != Long.parseUnsignedLong(MEMBER_IDS[number])) {
            throw new IllegalStateException("the watch is not on member " + number);
        }
    }

    long putWithLease() throws Exception {
        long lease = client.getLeaseClient().grant(TTL_SECONDS).get().getID();
        PutOption option = PutOption.builder().withLeaseId(lease).build();
        client.getKVClient().put(KEY.concat(bytes("/" + number)), bytes("x"), option).get();
        return lease;
    }

    void keepAlive(long lease) throws Exception {
        var renewed = new CompletableFuture<Void>();
        sendNextCallTo(number);
        client.getLeaseClient().keepAlive(lease, new StreamObserver<LeaseKeepAliveResponse>() {
            public void onNext(LeaseKeepAliveResponse response) {
                renewed.complete(null);
            }

            public void onError(Throwable error) {
                System.err.println(error);
            }

            public void onCompleted() {
                report("lease-lost");
            }
        });
        renewed.get();
    }

    void request(String operation, Future<?> response) {
        report("request " + operation);
        try {
            response.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
            report("ok " + operation);
        } catch (Exception error) {
            report("failed " + operation + " " + error);
        }
    }

    void report(String text) {
        System.out.println(number + " " + text.replace('\n', ' '));
    }
}
