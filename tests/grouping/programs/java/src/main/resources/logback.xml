<configuration>
  <appender name="console" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%d{yyyy-MM-dd HH:mm:ss.SSS} [%thread] %-5level %logger{36} - %msg%n</pattern></encoder>
  </appender>
  <appender name="sentry" class="io.sentry.logback.SentryAppender"/>
  <root level="INFO">
    <appender-ref ref="console"/>
    <appender-ref ref="sentry"/>
  </root>
</configuration>
