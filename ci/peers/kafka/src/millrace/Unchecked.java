package millrace;

import java.util.concurrent.Callable;

/** Kafka's test interfaces declare no checked exceptions. */
final class Unchecked {
    interface Action {
        void run() throws Exception;
    }

    private Unchecked() { }

    static <T> T get(Callable<T> callable) {
        try {
            return callable.call();
        } catch (RuntimeException error) {
            throw error;
        } catch (Exception error) {
            throw new RuntimeException(error);
        }
    }

    static void run(Action action) {
        get(() -> {
            action.run();
            return null;
        });
    }
}
