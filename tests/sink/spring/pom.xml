<!-- Spring Cloud Config's own server, which an imported repository is compared with. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>confman.tests</groupId>
  <artifactId>config-server</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.springframework.cloud</groupId>
      <artifactId>spring-cloud-config-server</artifactId>
      <version>4.3.0</version>
    </dependency>
  </dependencies>
</project>
