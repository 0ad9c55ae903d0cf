// Reads one file per input line, in hexadecimal, and prints its properties as KEY:VALUE words in
// hexadecimal.
import java.io.*;
import java.nio.charset.StandardCharsets;
import java.util.*;

class Load {
    static String hex(Object text) {
        return HexFormat.of().formatHex(text.toString().getBytes(StandardCharsets.UTF_8));
    }

    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in));
        var output = new StringBuilder();
        for (String line; (line = input.readLine()) != null; output.append('\n')) {
            var properties = new Properties();
            properties.load(new ByteArrayInputStream(HexFormat.of().parseHex(line)));
            properties.forEach((key, value) -> output.append(hex(key) + ":" + hex(value) + " "));
        }
        System.out.print(output);
    }
}
