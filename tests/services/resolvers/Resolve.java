import java.net.InetAddress;
import java.util.Collections;
import javax.naming.directory.InitialDirContext;

/** Prints each name and its addresses, or its SRV targets if it starts with "_". */
public class Resolve {
    public static void main(String[] names) throws Exception {
        for (String name : names) {
            StringBuilder line = new StringBuilder(name);
            if (name.startsWith("_")) {
                var found = new InitialDirContext()
                        .getAttributes("dns://127.0.0.1/" + name, new String[] {"SRV"});
                for (Object record : Collections.list(found.get("SRV").getAll())) {
                    line.append(' ').append(record.toString().split(" ")[3]);
                }
            } else {
                for (InetAddress address : InetAddress.getAllByName(name)) {
                    line.append(' ').append(address.getHostAddress());
                }
            }
            System.out.println(line);
        }
    }
}
