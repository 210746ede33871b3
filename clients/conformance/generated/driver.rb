# Makes calls with the Ruby client that was generated into the current directory. client.py describes the protocol.

Encoding.default_external = Encoding::UTF_8
$stdout.sync = true
$LOAD_PATH.unshift('jangbu/lib')

# The last statement of the README's code returns the API.
api = eval(File.read('setup'))
responses = []
Typhoeus.on_complete { |response| responses << response }

def build_model(command)
  OpenapiClient.const_get(command[:model]).build_from_hash(command[:body])
end

def call(api, command)
  operation = api.method(command[:operation].gsub(/[A-Z]/) { |letter| "_#{letter.downcase}" })
  options = command[:arguments].transform_keys(until: :_until)
  options[command[:body_argument].to_sym] = build_model(command) if command[:body]
  required = operation.parameters.filter_map { |kind, name| options.delete(name) if kind == :req }
  operation.call(*required, options)
rescue OpenapiClient::ApiError => error
  raise unless error.response_body

  OpenapiClient::Problem.build_from_hash(JSON.parse(error.response_body))
end

$stdin.each_line do |line|
  command = JSON.parse(line, symbolize_names: true)
  begin
    result = command[:operation] ? call(api, command) : build_model(command)
    reply = { result: api.api_client.object_to_hash(result) }
  rescue StandardError => error
    reply = { exception: "#{error.class}: #{error.message}" }
  end
  response = responses.pop
  reply.update(status: response.code, received: response.body.force_encoding('UTF-8')) if response
  puts JSON.generate(reply)
end
