import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.sql.SQLException;
import java.util.concurrent.Executors;

/** The argument is "migrate", or the port of the application. Debian packages neither Flyway nor Liquibase. */
public class App {
  static HikariDataSource pool;

  public static void main(String[] args) throws Exception {
    var config = new HikariConfig("hikari.properties");
    config.setPassword(System.getenv("DB_PASSWORD"));
    pool = new HikariDataSource(config);
    if (args[0].equals("migrate")) {
      commit("CREATE TABLE items (name text)");
      return;
    }
    var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(args[0])), 0);
    server.createContext("/items", App::create);
    server.setExecutor(Executors.newCachedThreadPool());
    server.start();
  }

  static void create(HttpExchange exchange) throws IOException {
    try {
      commit("INSERT INTO items VALUES (?)", exchange.getRequestURI().getQuery().substring("name=".length()));
      exchange.sendResponseHeaders(201, -1);
    } catch (SQLException e) {
      e.printStackTrace();
      exchange.sendResponseHeaders(500, 0);
      exchange.getResponseBody().write(String.valueOf(e.getSQLState()).getBytes());
    }
    exchange.close();
  }

  static void commit(String sql, String... values) throws SQLException {
    try (var connection = pool.getConnection(); var statement = connection.prepareStatement(sql)) {
      connection.setAutoCommit(false);
      for (int i = 0; i < values.length; i++) {
        statement.setString(i + 1, values[i]);
      }
      statement.execute();
      connection.commit();
    }
  }
}
