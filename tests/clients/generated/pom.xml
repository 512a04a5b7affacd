<?xml version="1.0" encoding="UTF-8"?>
<!-- Downloads openapi-generator, for `make generators`. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>kvstore.test</groupId>
  <artifactId>generators</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <build>
    <plugins>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.11.0</version>
        <configuration>
          <artifactItems>
            <artifactItem>
              <groupId>org.openapitools</groupId>
              <artifactId>openapi-generator-cli</artifactId>
              <version>7.27.0</version>
              <overWrite>true</overWrite>
            </artifactItem>
          </artifactItems>
          <stripVersion>true</stripVersion>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
