import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.CatalogUtil;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.ee10.servlet.ServletHolder;

/** Serves Iceberg's REST catalog, like its `RESTCatalogServer`, but only on 127.0.0.1. Arguments: PORT FOLDER. */
public class Server {
    public static void main(String[] arguments) throws Exception {
        var properties = Map.of(
            "type", "jdbc",
            "uri", "jdbc:sqlite:" + arguments[1] + "/catalog.db",
            "clients", "1",
            "jdbc.strict-mode", "true",
            "warehouse", "file://" + arguments[1] + "/warehouse");
        var catalog = CatalogUtil.buildIcebergCatalog("backend", properties, new Configuration());
        var context = new ServletContextHandler();
        context.addServlet(new ServletHolder(new RESTCatalogServlet(new RESTCatalogAdapter(catalog))), "/*");
        var server = new org.eclipse.jetty.server.Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])));
        server.setHandler(context);
        server.start();
        server.join();
    }
}
