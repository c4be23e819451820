package millrace;

import java.lang.reflect.Method;
import java.time.Duration;
import org.apache.kafka.server.util.ServerTestUtils;
import org.junit.jupiter.api.Assertions;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.InvocationInterceptor;
import org.junit.jupiter.api.extension.LifecycleMethodExecutionExceptionHandler;
import org.junit.jupiter.api.extension.ReflectiveInvocationContext;

/**
 * Disables the tests that {@link TestRunner} does not run, and applies one timeout to the others. Kafka's own
 * {@code @Timeout} annotations range from seconds to 20 minutes. Registered in resources/META-INF/services.
 */
public final class RunnerExtension
    implements ExecutionCondition, InvocationInterceptor, LifecycleMethodExecutionExceptionHandler {
    private static final Duration TIMEOUT = Duration.ofSeconds(Long.getLong("millrace.timeout.seconds"));

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        return TestRunner.isDisabled(context.getUniqueId())
            ? ConditionEvaluationResult.disabled("excluded")
            : ConditionEvaluationResult.enabled("not excluded");
    }

    @Override
    public void interceptTestMethod(
        Invocation<Void> invocation, ReflectiveInvocationContext<Method> method, ExtensionContext context
    ) {
        Assertions.assertTimeoutPreemptively(TIMEOUT, invocation::proceed);
    }

    @Override
    public void interceptTestTemplateMethod(
        Invocation<Void> invocation, ReflectiveInvocationContext<Method> method, ExtensionContext context
    ) {
        Assertions.assertTimeoutPreemptively(TIMEOUT, invocation::proceed);
    }

    /** The teardown of ShareConsumerTest, from Kafka 4.3, is one call to a method that moved in 4.4. */
    @Override
    public void handleAfterEachMethodExecutionException(ExtensionContext context, Throwable error) throws Throwable {
        if (!(error instanceof NoSuchMethodError && error.getMessage().contains("clearYammerMetrics"))) throw error;
        ServerTestUtils.clearYammerMetrics();
    }
}
