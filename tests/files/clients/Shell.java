import java.util.Scanner;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FsShell;
import org.apache.hadoop.util.ToolRunner;

/** Runs one `hadoop fs` command for each line of stdin, in one JVM. Words are separated by tabs. */
public class Shell {
    public static void main(String[] arguments) throws Exception {
        System.setErr(System.out);
        Scanner lines = new Scanner(System.in, "UTF-8");
        while (lines.hasNextLine()) {
            Configuration configuration = new Configuration();
            configuration.set("fs.defaultFS", arguments[0]);
            int code = ToolRunner.run(configuration, new FsShell(), lines.nextLine().split("\t"));
            System.out.print("\0" + (code & 255) + "\0");
        }
        System.out.flush();
    }
}
