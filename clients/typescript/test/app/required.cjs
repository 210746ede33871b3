module.exports = require("jangbu");
