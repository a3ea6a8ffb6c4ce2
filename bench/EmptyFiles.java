import java.util.ArrayList;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/** Creates COUNT empty files in HDFS, 1,000 in each directory. A million files with content would take hours. */
public class EmptyFiles {
    public static void main(String[] arguments) throws Exception {
        int count = Integer.parseInt(arguments[0]);
        FileSystem files = FileSystem.get(new Configuration());
        var directories = new ArrayList<Callable<Void>>();
        for (int start = 0; start < count; start += 1000) {
            int first = start;
            directories.add(() -> {
                for (int n = first; n < Math.min(first + 1000, count); n++) {
                    files.create(new Path("/load/" + first + "/" + n)).close();
                }
                return null;
            });
        }
        var pool = Executors.newFixedThreadPool(32);
        var results = pool.invokeAll(directories);
        pool.shutdown();
        for (var result : results) {
            result.get();
        }
    }
}
