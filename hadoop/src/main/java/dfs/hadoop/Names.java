package dfs.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.URI;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.UUID;

/** Converts file names as UTF-8 in every locale. Java does that only for file URIs. */
final class Names {
  private Names() {}

  /** Returns the path of one entry of a directory. */
  static Path child(Path dir, String name) throws IOException {
    if (isPlain(name)) {
      return dir.resolve(name);
    }
    if (name.indexOf(0) >= 0 || !UTF_8.newEncoder().canEncode(name)) {
      throw new IOException("the name " + name + " has a NUL character or is not valid Unicode");
    }
    StringBuilder uri = new StringBuilder("file:///");
    for (byte b : name.getBytes(UTF_8)) {
      uri.append(String.format("%%%02X", b));
    }
    return dir.resolve(Paths.get(URI.create(uri.toString())).getFileName());
  }

  /** Returns a path whose last name also carries an argument for the mount. */
  static Path marked(Path path, String argument) throws IOException {
    String mark = String.format("%-255s", ".dfs-" + argument + "-" + UUID.randomUUID());
    return child(path.getParent(), mark + text(path.getFileName()));
  }

  /** Returns the text of a name, or of a symbolic link's target. */
  static String text(Path path) throws IOException {
    if (isPlain(path.toString())) {
      return path.toString();
    }
    String escaped = Paths.get("/").resolve(path).toUri().toString();
    if (URI.create(escaped.replace("%EF%BF%BD", "_")).getPath().contains("\uFFFD")) {
      throw new IOException("the name " + path + " is not UTF-8; rename it on the mount");
    }
    return URI.create(escaped).getPath().replaceAll(path.isAbsolute() ? "/\\z" : "^/|/\\z", "");
  }

  private static boolean isPlain(String name) {
    return name.chars().allMatch(c -> c > 0 && c < 128 && c != '?');
  }
}
