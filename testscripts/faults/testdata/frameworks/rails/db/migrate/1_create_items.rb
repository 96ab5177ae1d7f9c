class CreateItems < ActiveRecord::Migration[7.2]
  def change
    create_table(:items) { |table| table.text :name }
  end
end
