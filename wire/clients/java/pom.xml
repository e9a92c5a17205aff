<?xml version="1.0" encoding="UTF-8"?>
<!-- Describes the jar of `make dist` to Maven and Gradle. The build itself needs only a JDK. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>raftlock</groupId>
  <artifactId>raftlock-client</artifactId>
  <version>0.3.0</version>
  <name>raftlock-client</name>
  <description>The Java client for raftlock, a lock service with fenced, fair, fail-closed locks</description>
  <licenses>
    <license>
      <name>Apache-2.0</name>
      <url>https://www.apache.org/licenses/LICENSE-2.0</url>
    </license>
  </licenses>
  <properties>
    <maven.compiler.release>17</maven.compiler.release>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
  </properties>
</project>
