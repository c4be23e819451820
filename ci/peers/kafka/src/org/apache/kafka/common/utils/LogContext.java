package org.apache.kafka.common.utils;

/** Kafka 4.4 moved this class. The client integration tests are from 4.3 and use the old name. */
public class LogContext extends org.apache.kafka.common.utils.internals.LogContext {
    public LogContext(String prefix) {
        super(prefix);
    }
}
