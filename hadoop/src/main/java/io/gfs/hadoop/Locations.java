package io.gfs.hadoop;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.Path;

/** Tells schedulers where the chunks of files are. Each chunk is one block. */
final class Locations {
  /** How hosts are written. Schedulers compare that text with the hosts of their workers. */
  enum Hosts { ADDRESSES, NAMES, NONE }

  /** How long answers of DNS are kept. */
  private static final long RESOLVED_NS = TimeUnit.MINUTES.toNanos(5);

  private final Connection connection;
  private final Hosts hosts;
  private final Map<String, String> resolved = new ConcurrentHashMap<>();
  private volatile long resolvedAtNs = System.nanoTime();

  Locations(Connection connection, Hosts hosts) {
    this.connection = connection;
    this.hosts = hosts;
  }

  BlockLocation[] ofRange(Path file, long start, long length) throws IOException {
    return decode(connection.callOnExisting("locate", file, start, length));
  }

  /** The blocks of files in one directory, by name. A file that can't be located is left out. */
  Map<String, BlockLocation[]> ofFiles(Path directory, List<String> names) throws IOException {
    Message reply = connection.call("locateAll", directory, names.toArray());
    Map<String, BlockLocation[]> located = new HashMap<>();
    for (String name : names) {
      BlockLocation[] blocks = decode(reply);
      if (blocks.length > 0) {
        located.put(name, blocks);
      }
    }
    return located;
  }

  private BlockLocation[] decode(Message reply) {
    if (System.nanoTime() - resolvedAtNs > RESOLVED_NS) {
      resolved.clear();
      resolvedAtNs = System.nanoTime();
    }
    BlockLocation[] blocks = new BlockLocation[reply.count()];
    Arrays.setAll(blocks, index -> decodeBlock(reply));
    return blocks;
  }

  private BlockLocation decodeBlock(Message reply) {
    long offset = reply.number();
    long length = reply.number();
    String[] addresses = new String[reply.count()];
    String[] topology = new String[addresses.length];
    for (int replica = 0; replica < addresses.length; replica++) {
      addresses[replica] = reply.text();
      // Hadoop refuses topologies of different depths.
      String rack = reply.text().replace('/', '-');
      topology[replica] = "/" + (rack.isEmpty() ? "default-rack" : rack) + "/" + addresses[replica];
    }
    if (hosts == Hosts.NONE) {
      return new BlockLocation(null, null, offset, length);
    }
    String[] names = new String[addresses.length];
    Arrays.setAll(names, replica -> resolved.computeIfAbsent(addresses[replica], this::resolve));
    return new BlockLocation(addresses, names, topology, offset, length);
  }

  private String resolve(String address) {
    String host = address.substring(0, address.lastIndexOf(':'));
    try {
      InetAddress found = InetAddress.getByName(host);
      return hosts == Hosts.NAMES ? found.getCanonicalHostName() : found.getHostAddress();
    } catch (UnknownHostException unknown) {
      return host;
    }
  }
}
