<?xml version="1.0" encoding="UTF-8"?>
<!-- What Smack's integration tests need; used by the script beside it. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>rookery</groupId>
  <artifactId>smack-interop</artifactId>
  <version>0</version>
  <dependencies>
    <dependency>
      <groupId>org.igniterealtime.smack</groupId>
      <artifactId>smack-integration-test</artifactId>
      <version>4.5.0-beta5</version>
    </dependency>
  </dependencies>
  <build>
    <directory>${basedir}/../../../target/smack</directory>
  </build>
</project>
