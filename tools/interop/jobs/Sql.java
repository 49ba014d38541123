import java.util.Scanner;
import org.apache.spark.sql.SparkSession;

/** A Spark application that runs each line of its input as SQL, and answers with a line of rows. */
public class Sql {
  public static void main(String[] args) {
    SparkSession spark = SparkSession.builder().getOrCreate();
    for (Scanner in = new Scanner(System.in); in.hasNextLine(); ) {
      try {
        System.out.println("ok " + spark.sql(in.nextLine()).collectAsList());
      } catch (Exception e) {
        e.printStackTrace();
        System.out.println("failed " + e.toString().lines().findFirst().orElseThrow());
      }
    }
    spark.stop();
  }
}
