package io.jangbu;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** Runs the Java blocks of a page as one program on a real cluster. Arguments: PAGE CLASSPATH NODE… */
final class Readme {
    private static final String PROGRAM = """
            import io.jangbu.*;
            import java.math.*;
            import java.nio.file.*;
            import java.time.*;
            import java.util.*;
            import java.util.concurrent.*;
            import java.util.function.*;

            class Blocks {
                public static void main(String[] nodes) {
                    String ca = System.getenv("JANGBU_CA"), token = System.getenv("JANGBU_TOKEN");
                    %s
                }
            }
            """;

    public static void main(String[] arguments) throws Exception {
        String blocks = Pattern.compile("(?ms)^```java\n(.*?)^```")
                .matcher(Files.readString(Path.of(arguments[0])))
                .results()
                .map(block -> block.group(1))
                .collect(Collectors.joining());
        Path source = Files.writeString(Files.createTempFile("Blocks", ".java"), PROGRAM.formatted(blocks));
        source.toFile().deleteOnExit();
        List<String> command = new ArrayList<>(List.of("java", "-ea", "-cp", arguments[1], source.toString()));
        command.addAll(List.of(arguments).subList(2, arguments.length));
        System.exit(new ProcessBuilder(command).inheritIO().start().waitFor());
    }

    private Readme() {}
}
