// Usage: Client.java QUERY. See startDriver in drivers_test.go.

import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.Properties;
import java.util.Scanner;

class Client {
  public static void main(String[] args) {
    var properties = new Properties();
    properties.setProperty("password", System.getenv("PGPASSWORD"));
    for (var input = new Scanner(System.in); input.hasNextLine(); ) {
      try (var connection = DriverManager.getConnection(input.nextLine(), properties)) {
        var rows = connection.createStatement().executeQuery(args[0]);
        rows.next();
        System.out.println(rows.getString(1));
      } catch (SQLException error) {
        System.out.println("error: " + error.getMessage().replace('\n', ' '));
      }
    }
  }
}
