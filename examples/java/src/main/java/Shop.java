import org.teavm.interop.Address;
import org.teavm.interop.Import;

/** A CGI program: the request is in the environment and on standard input. */
public class Shop {
    public static void main(String[] args) {
        System.out.print("Content-Type: application/json\r\n\r\n");
        System.out.println("{\"path\":\"" + environment("PATH_INFO") + "\",\"sent\":" + drain() + "}");
    }

    /** Reads standard input to EOF and returns its length. System.in does not work under TeaVM. */
    static int drain() {
        byte[] part = new byte[65536];
        int[] read = new int[1];
        int sum = 0;
        do {
            int[] where = {Address.ofData(part).toInt(), part.length};
            fdRead(0, Address.ofData(where), 1, Address.ofData(read));
            sum += read[0];
        } while (read[0] > 0);
        return sum;
    }

    /** Returns an environment variable, or "". System.getenv does not work under TeaVM. */
    static String environment(String name) {
        int[] sizes = new int[2];
        environSizesGet(Address.ofData(sizes), Address.ofData(sizes).add(4));
        byte[] text = new byte[sizes[1]];
        environGet(Address.ofData(new int[sizes[0]]), Address.ofData(text));
        for (String line : new String(text).split("\0")) {
            if (line.startsWith(name + "=")) {
                return line.substring(name.length() + 1);
            }
        }
        return "";
    }

    @Import(module = "wasi_snapshot_preview1", name = "fd_read")
    private static native int fdRead(int file, Address buffers, int count, Address read);

    @Import(module = "wasi_snapshot_preview1", name = "environ_sizes_get")
    private static native int environSizesGet(Address count, Address bytes);

    @Import(module = "wasi_snapshot_preview1", name = "environ_get")
    private static native int environGet(Address variables, Address text);
}
