package millrace;

import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import org.apache.kafka.common.security.auth.KafkaPrincipal;

/**
 * Kafka's authorizer tests install a principal builder that maps plaintext clients to User:client. Millrace loads no
 * Java plug-ins and sees User:ANONYMOUS, so the tests have to grant their ACLs to that principal instead.
 */
public final class Principals {
    private Principals() { }

    /** Overwrites the constants of the class and its superclasses that hold User:client. */
    public static void makeClientAnonymous(Class<?> testClass) throws ReflectiveOperationException {
        for (Class<?> type = testClass; type != null; type = type.getSuperclass()) {
            for (Field field : type.getDeclaredFields()) {
                if (field.getType() != KafkaPrincipal.class || !Modifier.isStatic(field.getModifiers())) continue;
                field.setAccessible(true);
                if (((KafkaPrincipal) field.get(null)).getName().equals("client")) {
                    setStaticFinal(field, KafkaPrincipal.ANONYMOUS);
                }
            }
        }
    }

    /** Only Unsafe can write such a field. It is called reflectively because javac's warning cannot be suppressed. */
    private static void setStaticFinal(Field field, Object value) throws ReflectiveOperationException {
        Class<?> type = Class.forName("sun.misc.Unsafe");
        Field instance = type.getDeclaredField("theUnsafe");
        instance.setAccessible(true);
        Object unsafe = instance.get(null);
        Object base = type.getMethod("staticFieldBase", Field.class).invoke(unsafe, field);
        Object offset = type.getMethod("staticFieldOffset", Field.class).invoke(unsafe, field);
        type.getMethod("putObject", Object.class, long.class, Object.class).invoke(unsafe, base, offset, value);
    }
}
