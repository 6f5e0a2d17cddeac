<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>io.confman</groupId>
    <artifactId>confman-parent</artifactId>
    <version>0.6.0</version>
    <relativePath>../../../../sdk/java</relativePath>
  </parent>
  <artifactId>confman-bench</artifactId>
  <description>The libraries that Bench.java needs</description>
  <dependencies>
    <dependency>
      <groupId>com.fasterxml.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
      <version>${jackson.version}</version>
    </dependency>
    <dependency>
      <groupId>io.getunleash</groupId>
      <artifactId>unleash-client-java</artifactId>
      <version>12.2.3</version>
    </dependency>
  </dependencies>
</project>
