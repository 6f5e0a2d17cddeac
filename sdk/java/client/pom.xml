<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>io.confman</groupId>
    <artifactId>confman-parent</artifactId>
    <version>0.6.0</version>
  </parent>
  <artifactId>confman-client</artifactId>
  <description>Typed configs with live reload, flags and services</description>
  <dependencies>
    <dependency>
      <groupId>com.fasterxml.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
      <version>${jackson.version}</version>
    </dependency>
  </dependencies>
</project>
