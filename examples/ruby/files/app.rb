# A CGI program: the request is in the environment and on standard input. Ruby restarts for each request.
require 'json'

print "Content-Type: application/json\r\n\r\n"
puts JSON.generate(ruby: RUBY_VERSION, path: ENV['PATH_INFO'], sent: STDIN.read.size)
