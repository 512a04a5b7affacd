package shop;

import java.util.List;
import java.util.Map;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** A service that reports the configuration and instances that Spring Cloud Consul gives it. */
@SpringBootApplication
@RestController
public class Shop {
  private final Environment environment;
  private final DiscoveryClient discovery;

  Shop(Environment environment, DiscoveryClient discovery) {
    this.environment = environment;
    this.discovery = discovery;
  }

  static void main(String[] arguments) {
    SpringApplication.run(Shop.class, arguments);
  }

  @GetMapping("/property/{name}")
  String property(@PathVariable String name) {
    return environment.getProperty(name, "unset");
  }

  @GetMapping("/map/{name}")
  Map<String, String> map(@PathVariable String name) {
    return Binder.get(environment).bind(name, Bindable.mapOf(String.class, String.class)).get();
  }

  /** Binds properties as a configuration class does. An unset one equals an empty one. */
  @GetMapping("/lists/{names}")
  List<List<String>> lists(@PathVariable List<String> names) {
    Binder binder = Binder.get(environment);
    return names.stream()
        .map(name -> binder.bind(name, Bindable.listOf(String.class)).orElse(List.of()))
        .toList();
  }

  @GetMapping("/instances/{service}")
  List<String> instances(@PathVariable String service) {
    return discovery.getInstances(service).stream().map(each -> each.getUri().toString()).toList();
  }
}
