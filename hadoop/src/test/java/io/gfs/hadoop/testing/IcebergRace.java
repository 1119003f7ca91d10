package io.gfs.hadoop.testing;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import org.apache.iceberg.DataFile;
import org.apache.iceberg.DataFiles;
import org.apache.iceberg.PartitionSpec;
import org.apache.iceberg.Schema;
import org.apache.iceberg.Table;
import org.apache.iceberg.hadoop.HadoopTables;
import org.apache.iceberg.types.Types;

/**
 * IcebergRace URL URL: two writers commit to one Iceberg table, which must then have each commit once. The URLs
 * name the same directory. They must differ, or Iceberg's lock inside the process hides the race.
 */
public final class IcebergRace {
  private static final Map<String, String> RETRIES =
      Map.of("commit.retry.num-retries", "1000", "commit.retry.min-wait-ms", "1", "commit.retry.max-wait-ms", "20");

  private IcebergRace() {}

  public static void main(String[] urls) throws Exception {
    HadoopTables tables = new HadoopTables(Programs.settings());
    Schema schema = new Schema(Types.NestedField.required(1, "id", Types.LongType.get()));
    tables.create(schema, PartitionSpec.unpartitioned(), RETRIES, urls[0]);
    List<Table> writers = List.of(tables.load(urls[0]), tables.load(urls[1]));
    Set<String> acknowledged = new ConcurrentSkipListSet<>();
    Workload.repeat(writers.size(), (writer, round) -> {
      Table table = writers.get(writer);
      String name = "/data/" + writer + "-" + round + ".parquet";
      DataFile file = DataFiles.builder(table.spec()).withPath(name).withFileSizeInBytes(1).withRecordCount(1).build();
      table.newFastAppend().appendFile(file).commit();
      acknowledged.add(name);
    });
    List<String> stored = new ArrayList<>();
    tables.load(urls[0]).newScan().planFiles().forEach(task -> stored.add(task.file().location()));
    stored.sort(null);
    Programs.check(stored.equals(List.copyOf(acknowledged)), "acknowledged " + acknowledged + ", but stored " + stored);
  }
}
