npx --yes express-generator@4.16.1 --view=ejs app
cd app
npm install
