package ruler;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import software.amazon.event.ruler.Machine;

/**
 * Reads lines that have an algorithm, a policy and messages, with tabs between them. Answers each
 * line with "refused", or with a 1 or a 0 for each message.
 */
public final class Verdicts {
    private Verdicts() {}

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            System.out.println(answer(line.split("\t")));
        }
    }

    private static String answer(String[] fields) throws Exception {
        Machine machine = Machine.builder().withStructuredMatching(!fields[0].equals("older")).build();
        try {
            machine.addRule("policy", fields[1]);
        } catch (IOException | IllegalArgumentException _) {
            return "refused";
        }
        var verdicts = new StringBuilder();
        for (int at = 2; at < fields.length; at++) {
            verdicts.append(matches(machine, fields[at]) ? '1' : '0');
        }
        return verdicts.toString();
    }

    private static boolean matches(Machine machine, String message) throws Exception {
        try {
            return !machine.rulesForJSONEvent(message).isEmpty();
        } catch (IOException | IllegalArgumentException _) {
            return false;
        }
    }
}
