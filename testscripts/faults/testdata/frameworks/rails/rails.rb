APP_PATH = File.expand_path("config/application", __dir__)
require "rails/commands"
