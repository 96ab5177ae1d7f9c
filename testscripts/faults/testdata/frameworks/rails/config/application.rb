require "rails"
require "active_record/railtie"
require "action_controller/railtie"

class Shop < Rails::Application
  config.load_defaults 7.2
  config.eager_load = true
  config.secret_key_base = "test"
  config.logger = Logger.new($stderr, level: :error)
  config.exceptions_app = ->(env) { [500, {}, [env["action_dispatch.exception"].class.name]] }
  routes.append { post "items", to: "items#create" }
end
