require 'sinatra/base'

# Greets a client from the region that runs it: /?name=Ada
class Greeter < Sinatra::Base
  get '/' do
    content_type :text
    "Hello, #{params.fetch('name', 'world')}, from Ruby in #{env['HTTP_PERIGEE_REGION']}\n"
  end
end

run Greeter
