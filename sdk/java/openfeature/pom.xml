<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>io.confman</groupId>
    <artifactId>confman-parent</artifactId>
    <version>0.6.0</version>
  </parent>
  <artifactId>confman-openfeature</artifactId>
  <description>Feature flags through OpenFeature</description>
  <dependencies>
    <dependency>
      <groupId>io.confman</groupId>
      <artifactId>confman-client</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>dev.openfeature</groupId>
      <artifactId>sdk</artifactId>
      <version>1.22.0</version>
    </dependency>
  </dependencies>
</project>
