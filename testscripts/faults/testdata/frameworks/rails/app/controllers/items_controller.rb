class ItemsController < ActionController::API
  def create
    Item.create!(name: params[:name])
    head :created
  end
end
