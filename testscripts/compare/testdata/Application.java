// Usage: Application.java DSN QUERY. See startClient in applications.go.

import java.sql.DriverManager;
import java.sql.SQLException;

class Application {
  public static void main(String[] args) throws InterruptedException {
    for (; ; Thread.sleep(20)) {
      try (var connection = DriverManager.getConnection(args[0])) {
        for (; ; Thread.sleep(20)) {
          try (var statement = connection.createStatement()) {
            var rows = statement.executeQuery(args[1]);
            if (rows.next() && rows.getBoolean(1)) {
              System.out.println("committed");
              return;
            }
          }
        }
      } catch (SQLException retried) {
      }
    }
  }
}
