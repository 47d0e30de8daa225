from django.db import migrations, models


class Migration(migrations.Migration):
    operations = [
        migrations.CreateModel('Event', [('id', models.AutoField(primary_key=True)), ('title', models.TextField())]),
        migrations.CreateModel('Note', [('id', models.AutoField(primary_key=True)), ('member', models.TextField()), ('text', models.TextField())]),
        migrations.RunSQL("INSERT INTO club_event (title) VALUES ('Picnic'), ('Annual meeting')"),
    ]
