<!-- The table formats for Spark 4.1. Spark itself has everything else that they need. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>dfs</groupId>
  <artifactId>jobs</artifactId>
  <version>1</version>
  <dependencies>
    <dependency><groupId>io.delta</groupId><artifactId>delta-spark_4.1_2.13</artifactId><version>4.4.1</version></dependency>
    <dependency><groupId>org.apache.iceberg</groupId><artifactId>iceberg-spark-runtime-4.1_2.13</artifactId><version>1.12.0</version></dependency>
  </dependencies>
</project>
