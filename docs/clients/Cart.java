// A shopping cart that two devices change at the same time. Needs Java 25.
//
//     java Cart.java 127.0.0.1:8101 127.0.0.1:8102
//     SSL_CERT_FILE=ca.pem java Cart.java https://10.0.0.1:8100 https://10.0.0.2:8100
//
// A cart is a set of lines: `+ ID ITEM` for each addition, and `- ID ITEM` once it is removed. The
// union of two carts loses no addition and brings no removed item back.
//
// The class Bucket knows nothing of carts: copy it.

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.FileInputStream;
import java.io.IOException;
import java.net.ConnectException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLHandshakeException;
import javax.net.ssl.TrustManagerFactory;

final class Cart {
    private final Set<String> lines = new TreeSet<>();

    public static void main(String[] arguments) throws IOException, InterruptedException {
        var usual = List.of("127.0.0.1:8101", "127.0.0.1:8102");
        var carts = new Bucket("carts", arguments.length > 0 ? List.of(arguments) : usual);
        var key = "customer/" + UUID.randomUUID();
        var found = carts.get(key);
        carts.put(key, merge(found.versions()).add("eggs").add("milk").encode(), found.context());

        // A phone and a tablet read the same cart. Then each of them writes, unaware of the other.
        found = carts.get(key);
        carts.put(key, merge(found.versions()).add("bread").encode(), found.context());
        carts.put(key, merge(found.versions()).remove("milk").encode(), found.context());

        // Neither write covers the other, so the bucket keeps both versions.
        found = carts.get(key);
        for (var version : found.versions()) {
            System.out.println("side by side: " + merge(List.of(version)).items());
        }

        // This context covers both versions, so the merged cart replaces them.
        carts.put(key, merge(found.versions()).encode(), found.context());
        for (var version : carts.get(key).versions()) {
            System.out.println("merged: " + merge(List.of(version)).items());
        }
    }

    static Cart merge(List<String> versions) {
        var merged = new Cart();
        versions.stream().flatMap(String::lines).forEach(merged.lines::add);
        return merged;
    }

    String encode() {
        return String.join("\n", lines);
    }

    Cart add(String item) {
        lines.add("+ " + UUID.randomUUID() + " " + item);
        return this;
    }

    Cart remove(String item) {
        for (var line : List.copyOf(lines)) {
            if (itemOf(line).equals(item)) {
                lines.add("-" + line.substring(1));
            }
        }
        return this;
    }

    String items() {
        return lines.stream()
                .filter(line -> line.startsWith("+") && !lines.contains("-" + line.substring(1)))
                .map(Cart::itemOf)
                .sorted()
                .collect(Collectors.joining(" "));
    }

    private static String itemOf(String line) {
        return line.split(" ", 3)[2];
    }
}

/** A put may have been applied. After any other IOException, it was not. */
final class OutcomeUnknownException extends IOException {
    private static final long serialVersionUID = 1;

    OutcomeUnknownException(IOException last) {
        super("outcome unknown; last attempt: " + last, last);
    }
}

/**
 * Reads and writes the text values of one bucket, through any of the nodes. Its retries are not
 * safe for linearizable buckets.
 */
final class Bucket {
    private static final int ATTEMPTS = 6;
    /** A node answers within 2 seconds, if only to say that it failed. */
    private static final Duration TIMEOUT = Duration.ofSeconds(5);
    /** The Java library reads no JSON, but inside a JSON string every quote is escaped. */
    private static final Pattern SIBLING = Pattern.compile("\"value\"\\s*:\\s*\"([^\"]*)\"");

    private final HttpClient client =
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).sslContext(tls()).build();
    private final String name;
    private final List<String> nodes;
    /** Failures so far: each moves all later requests on to the next node. */
    private final AtomicInteger failures = new AtomicInteger();

    Bucket(String name, List<String> nodes) {
        this.name = name;
        this.nodes = nodes.stream()
                .map(it -> (it.contains("://") ? it : "http://" + it).replaceAll("/+$", ""))
                .toList();
    }

    /** Trusts the authorities in the PEM file that SSL_CERT_FILE names, or else those of Java. */
    private static SSLContext tls() {
        var file = System.getenv("SSL_CERT_FILE");
        try (var pem = file == null ? null : new FileInputStream(file)) {
            if (pem == null) {
                return SSLContext.getDefault();
            }
            var authorities = KeyStore.getInstance(KeyStore.getDefaultType());
            authorities.load(null, null);
            for (var each : CertificateFactory.getInstance("X.509").generateCertificates(pem)) {
                authorities.setCertificateEntry("authority-" + authorities.size(), each);
            }
            var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            trust.init(authorities);
            var context = SSLContext.getInstance("TLS");
            context.init(null, trust.getTrustManagers(), null);
            return context;
        } catch (IOException | GeneralSecurityException error) {
            throw new IllegalStateException("cannot read the trusted authorities", error);
        }
    }

    /** Every version of a value, and the context that covers them all. */
    record Found(List<String> versions, String context) {}

    Found get(String key) throws IOException, InterruptedException {
        var answer = send(key, HttpRequest.newBuilder().GET());
        var versions = switch (answer.statusCode()) {
            case 200 -> List.of(answer.body());
            case 300 -> SIBLING.matcher(answer.body()).results()
                    .map(sibling -> new String(Base64.getDecoder().decode(sibling.group(1)), UTF_8))
                    .toList();
            case 404 -> List.<String>of();
            default -> throw new IOException(
                    "cannot get " + key + ": " + answer.statusCode() + " " + answer.body());
        };
        return new Found(versions, answer.headers().firstValue("Dynamo-Context").orElseThrow());
    }

    /** Replaces the versions that the context covers, and no others. */
    void put(String key, String value, String context) throws IOException, InterruptedException {
        // All attempts carry the same Idempotency-Key, so that they write one version.
        send(key, HttpRequest.newBuilder()
                .PUT(BodyPublishers.ofString(value))
                .header("Content-Type", "text/plain; charset=utf-8")
                .header("Dynamo-Context", context)
                .header("Idempotency-Key", UUID.randomUUID().toString()));
    }

    /** Asks one node after another, with growing pauses, until one of them can answer. */
    private HttpResponse<String> send(String key, HttpRequest.Builder request)
            throws IOException, InterruptedException {
        var path = "/v1/kv/" + name + "/" + URLEncoder.encode(key, UTF_8).replace("+", "%20");
        var token = System.getenv("DYNAMO_TOKEN");
        if (token != null) {
            request.header("Authorization", "Bearer " + token);
        }
        int inDoubt = 0; // Attempts that may have been applied. No later rejection rules that out.
        for (int attempt = 1; ; attempt++) {
            int failed = failures.get();
            var node = nodes.get(Math.floorMod(failed, nodes.size()));
            request.uri(URI.create(node + path)).timeout(TIMEOUT);
            // The node need not look for earlier attempts of a first one.
            request.setHeader("Dynamo-Attempt", Integer.toString(inDoubt + 1));
            var built = request.build();
            IOException failure;
            boolean temporary = true;
            try {
                var answer = client.send(built, BodyHandlers.ofString());
                // The 404 for an absent key has a context, unlike the 404 for a wrong path.
                if (answer.headers().firstValue("Dynamo-Context").isPresent()) {
                    return answer;
                }
                int status = answer.statusCode();
                boolean fromNode = answer.body().contains("urn:dynamo:problem:");
                if (!fromNode || status == 500 || status == 504) {
                    inDoubt++;
                }
                temporary = status >= 502 && status <= 504;
                failure = new IOException(built + ": " + status + " " + answer.body());
            } catch (ConnectException | HttpConnectTimeoutException | SSLHandshakeException unsent) {
                failure = unsent;
            } catch (IOException error) {
                inDoubt++;
                failure = error;
            }
            if (!temporary || attempt == ATTEMPTS) {
                boolean unknown = inDoubt > 0 && !built.method().equals("GET");
                throw unknown ? new OutcomeUnknownException(failure) : failure;
            }
            failures.compareAndSet(failed, failed + 1);
            Thread.sleep(ThreadLocalRandom.current().nextInt(50 << attempt));
        }
    }
}
